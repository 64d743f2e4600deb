"""Defines, loads and validates supervision trees.

Start with `tree`, which has the structs that users write. `loader` builds them from YAML, with
source positions from `yaml_nodes`; `yaml_losses` finds what YAML would drop. `checks` validates a
tree against the `rules` of its fields and the `facts` about its code, which `import_order` can
collect in a `check_process`. `encode` converts a valid tree to the one that a node stores, and
`diff` compares two of those for a reload. `paths` selects children by name. The `*_checks` modules
are the parts of `checks`, one for each subject. The other modules mostly implement one option each.
"""
