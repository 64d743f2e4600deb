"""Actors: plain classes whose methods other processes call, and the server that hosts one."""
