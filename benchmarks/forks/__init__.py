"""What a pool costs whose workers are forks of the program."""
