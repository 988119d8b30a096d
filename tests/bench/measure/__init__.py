"""What `tests/bench/report` runs: emulated sites, and the tables that are measured on them."""
