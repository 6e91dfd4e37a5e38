"""What all benchmarks use: processes, statistics, tables and charts."""
