"""What our pools cost beside the standard ones: to create them, and for each call."""
