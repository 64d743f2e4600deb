"""The pages and the API that everybody can read."""
