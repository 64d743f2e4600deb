"""`make mutants`: plants small bugs in pure modules, and shows those that no test notices."""
