"""Lists of people: voters, members, and their links."""
