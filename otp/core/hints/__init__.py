"""Reads and pickles type hints on all supported versions of Python.

Start with `reading`, which evaluates lazy aliases and annotations. `reducers` pickles hints that
another process cannot import. `older_structs` reads data that earlier versions of otp wrote for
Structs that were sent by value. `class_caches` remembers what is known about a class.
"""
