"""What benchmarks start or compare with: floors, peers, workers and load."""
