"""The state machine of one shard, without any I/O."""
