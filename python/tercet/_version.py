"""The version of the package. A test keeps it equal to that of the program."""

__version__ = "0.5.0"
