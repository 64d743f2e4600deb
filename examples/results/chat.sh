# Posts each change of a vote to the webhook of a chat, at $CHAT_URL:
#   ballot follow URL --run "sh chat.sh"
text='data["election"]["election"]["title"] + ": " + data["change"]["text"]'
python3 -c "import json, sys; data = json.load(sys.stdin); print(json.dumps({'text': $text}))" |
  curl --fail --silent -H 'content-type: application/json' --data-binary @- "$CHAT_URL"
