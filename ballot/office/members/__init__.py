"""The list of members, with their shares, languages and proxies."""
