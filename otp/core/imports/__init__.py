"""Finds and imports the user's modules, in the program and in the processes that it starts.

MODULES.
importer         imports what a tree names as "module:Class"; start here
python_path      lets a new interpreter find otp and its libraries
outside_modules  modules that the program has imported from outside `sys.path`
after_import     adjusts a library once it is imported
late_imports     refuses the modules of another version of otp
django_tests     gives workers the databases of a Django test
import_limit     how long the imports of a tree may take
"""
