"""Languages, and how each writes numbers and times."""
