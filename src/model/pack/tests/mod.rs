mod format;
mod seen;
mod vectors;
