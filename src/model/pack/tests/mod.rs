mod format;
mod receipt;
mod seen;
mod vectors;
