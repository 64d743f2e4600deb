"""What whole programs with our pools cost, beside the standard pools and other libraries."""
