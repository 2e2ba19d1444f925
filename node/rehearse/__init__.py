"""The state of REHEARSE, with which users' tests inject faults, move the clock and reset a node."""
