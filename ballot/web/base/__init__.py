"""The foundation of all pages: fresh reads, forms, access checks and jobs."""
