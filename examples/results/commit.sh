# Commits each change of a vote to the git repository in the current folder:
#   ballot follow URL --run "sh commit.sh"
cat > board.json
git add board.json
git diff --cached --quiet || git commit --quiet --message "Lake board"
