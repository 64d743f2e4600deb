"""What calls and workers cost, against multiprocessing.managers and the released version."""
