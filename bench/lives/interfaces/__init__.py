"""Each feature through each interface, on default settings, against a loop by hand in the same framework."""
