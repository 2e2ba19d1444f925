"""The record of this user's running clusters, through which `status`, `logs` and `down` find them."""
