#!/bin/sh
# For ../install-packages: runs no init script.
exit 0
