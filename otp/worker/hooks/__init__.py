"""Carries context, such as a trace or a tenant, from a caller into the method that it calls."""
