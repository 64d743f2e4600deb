# The scheduled job. It records its node, its minute, and the seconds since the clock last jumped.
now=$(date +%s)
minute=$(((now + $(readlink "$CLOCK")) / 60))
echo "$NAME $minute $((now - $(stat -c %Y "$CLOCK")))" >>"$WITNESS_DIR/runs"
# Long enough for faults to interrupt some runs.
exec python witness.py job 15
