"""Generated programs that keep data outside the machine's instance, and may lose it."""
