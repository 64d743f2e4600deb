"""Restarts, reloads and scaling, which the node carries out step by step."""
