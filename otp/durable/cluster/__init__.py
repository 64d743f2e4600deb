"""Membership, health and failover of a durable child with several copies."""
