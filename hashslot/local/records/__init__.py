"""The record of this user's running clusters: `up --detach` leaves one there, and `status`, `logs` and `down` find it."""
