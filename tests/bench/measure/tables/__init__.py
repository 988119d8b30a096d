"""One module for each table. Its `measure` returns the table, or raises `NotMeasured`."""
