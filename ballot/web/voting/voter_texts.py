"""The texts of the ballot page, apart from those of `ballot_states` and `ballot.report.stages`.

The constants are English: who shows them calls `say`. The functions do that themselves.
"""

from __future__ import annotations

from typing import Final

from ballot.election.counting.result import Votes
from ballot.election.messages import RefusalReason
from ballot.i18n.language import later, say, say_count
from ballot.web.voting.ballot_states import STATES

NOT_SECRET = later("The people who run the servers can read or change your ballot.")
NOT_SECRET_ALONE = later("The administrator of this server can read or change your ballot.")
BY_SHARE = later(
    "Your share can reveal who you are. The officers see the exact vote totals, which in a small "
    "group can also reveal how you vote."
)
SECRET = later("Your ballot is secret.")
OFFICERS_CANNOT_READ = later("Officers and members cannot read your choice.")
ONE_COMPUTER = later(
    "One server holds all the encryption keys, so its administrator can read or change your ballot."
)
IS_IT_SECRET = later("Is my vote secret?")
NEEDS = later(
    "Your own device seals your ballot. This requires JavaScript, an https address and a browser "
    "from 2021 or later. Without them, nothing is sent. Please open your link on another device."
)
FOR_EACH_SEAT = later("The count is repeated for each seat, without those already elected.")
VOTES_FOR = later("You are voting on behalf of {name}.")
LOCAL_TIME = later("Your local time: {time}.")
CODE = later("Your code")
CODE_HINT = later("16 letters and digits. You will find it in the message that contains your link.")
CHECK = later("Check my ballot")
IS_IT_THERE = later("Is my ballot in the box?")
WAS_IT_THERE = later("Was my ballot in the box?")
IS_THIS_IT = later("Is this your ballot?")
NOT_CAST = later("This ballot has not been cast yet.")
CAST = later("Cast my ballot")
CHANGE = later("Make changes")
SEND_AGAIN = later("Send it again")
VOTE_AGAIN = later("Change my vote")

NO_CHOICE = later("Leave blank")
BLANK = later(
    "You have not chosen anything. Your ballot will be blank and will only count towards the "
    "turnout."
)
BLANK_HERE = later(
    "You have not chosen anything here. For this question, your ballot will only count towards the "
    "turnout."
)

WRONG_CODE = later(
    "This code is not valid for this vote. Please check the most recent message that contains your "
    "link."
)
NO_CODE = later("Enter your code. It has 16 letters and digits.")
NO_BALLOTS_HERE = later(
    "This site is not accepting ballots because someone might be able to read yours. Please tell "
    "the officers of this vote."
)
SAME_THERE = later("The ballot you have just cast is also in the box here.")
OTHER_THERE = later(
    "The box here holds a different ballot of yours, not the one you have just cast. Please vote "
    "again and tell the officers."
)
REPLACES = later("This replaces the ballot you cast earlier.")

IN_THE_BOX = STATES["counts"].heading
IN_THE_BOX_MORE = later("Thank you. You can close this page.")
NUMBER = later("Your ballot number")
QUESTION_NUMBERS = later("Numbers of the individual questions")
KEEP_NUMBER = later(
    "Write down this number, or take a photo. The number does not reveal your choice. After voting "
    "has closed, open your link again. If it shows a different number, or no number, tell the "
    "officers."
)
COMPARE_NUMBER = later(
    "This number must match the one you saw when you last cast your ballot. If it does not, or if "
    "you have not voted, tell the officers."
)
COMMUNITIES = later(
    "Several groups, called communities, run this vote together. Each has its own site and its own "
    "copy of the ballot box."
)
COMMUNITIES_ON_ONE_COMPUTER = later("All communities are on one computer.")
LOOK_AGAIN = later(
    "You can check with each community that it has your ballot. Your choice is not shown:"
)
LAST_COUNTS = later(
    "Until voting closes, you can open your link and vote again. Only your last ballot counts."
)
LAST_COUNTS_ALWAYS = later("Until voting closes, you can vote again. Only your last ballot counts.")
OTHER_COUNTS = later(
    "This ballot does not count, because another ballot of yours, cast on a different page, is in "
    "the box. If that is not the one you want, vote again."
)
REMOVED = later(
    "Your ballot has been removed and your code is no longer valid. Please contact whoever sent "
    "you the code."
)
LOOK = later("Look inside your envelope")
LOOK_WHERE = later(
    "Another community can show you what is in your envelope. Anyone with this link can see your "
    "choice:"
)
LOOK_TITLE = later("Your envelope")
INSIDE = later("The envelope in the box here contains this ballot:")
NO_ENVELOPE = later(
    "This link does not contain an envelope for this vote. Please open it from the page where you "
    "voted."
)
OTHER_INSIDE = later(
    "The box here holds a different envelope of yours, not the one this link is for. If you have "
    "voted again since, open the link for your latest ballot. If not, tell the officers."
)
LOOKING = later("Checking the ballot box…")
LOOK_NO_ANSWER = later(
    "This site is not responding. Reload this page, or check on the site of another community."
)
LOOK_CODE = later(
    "Enter the code from your invitation so that this page can find your own envelope. The code "
    "does not leave your device."
)
LOOK_MEANS = later(
    "This is what your envelope contains at this community. If it matches what you chose, the page "
    "where you voted did not change it. If not, vote again on the site of another community and "
    "tell the officers."
)
NOT_VALID_INSIDE = later(
    "This envelope contains marks that are not valid, so they would not count. Vote again on the "
    "site of another community and tell the officers."
)
NOT_IN_LINK = later(
    "This link does not show your envelope for this question. Vote again on the site of another "
    "community and tell the officers."
)
LOOK_ENDED = later(
    "You can only look inside your envelope while voting is open. The link in your invitation "
    "still shows your ballot number after voting has closed."
)
WITHDRAWN = later("A candidate on your ballot has withdrawn. Please check your ballot again.")
ON_PAPER = later(
    "The officers have recorded that you are voting on paper, so you cannot vote here. If you have "
    "not received a ballot paper, please tell them."
)
NOT_TAKEN = later(
    "Your ballot was not accepted. Reload this page to see whether you have a ballot in the box. "
    "If that does not help, tell the officers."
)
REFUSED: Final[dict[RefusalReason, str]] = {
    "not_authorized": WRONG_CODE,
    "not_open": later(
        "Voting is not open at the moment. Reload this page to see the voting times."
    ),
    "other_ballot": OTHER_COUNTS,
    "already_voted": ON_PAPER,
    "unknown_candidate": WITHDRAWN,
    "older_version": (
        later(
            "Part of the voting system is running an older version and cannot accept your ballot "
            "at the moment. Please tell the officers and try again later."
        )
    ),
}
"""Why a ballot does not count. For other reasons, `NOT_TAKEN` says what to do."""
NEW_NOT_CAST = later("Your new choices have not been cast.")
LATER_COUNTS = later("Your later ballot counts")
TOO_LATE = later("This ballot arrived too late.")
REPLACED = later(
    "Your ballot has been replaced from another page. If that was not you, tell the officers."
)

NO_LINK = later("I have lost my link")
EMAIL = later("Your email address")
SEND_LINK = later("Resend my link")
LINK_ASKED = later(
    "If this address is on the list of members, your link is on its way. It may take a few minutes "
    "to arrive. We send it at most once an hour."
)
ANY_LINK_ASKED = later(
    "If this address is on the list of members of a current or recent vote, your link is on its "
    "way. It may take a few minutes to arrive. We send it at most once an hour."
)
NOTHING_ARRIVES = later("If nothing arrives, please ask the officers.")
CANNOT_SEND = later("This site cannot send you your link. Please ask the officers for it.")

NO_ANSWER = later(
    "This site is not responding. Your choices are safe on this page. You can continue on the site "
    "of another community:"
)
NO_ANSWER_ALONE = later(
    "This site is not responding. Your choices are safe on this page. Please press the button "
    "again later."
)
OFFLINE = later(
    "Your device is offline. Your choices are safe on this page. Press the button again when you "
    "are back online."
)
FAILED = later(
    "Something went wrong on this page. Reload it to see whether your ballot is in the box. If "
    "that does not help, open your link on another device."
)
SENDING = later("Sending…")
RANKED = later("{name} is your choice number {rank}.")
UNRANKED = later("{name} is no longer ranked.")
UP, REMOVE = later("up"), later("remove")
CHOOSE = later("choose")

MORE = later("More")
FOLD_TEXT = later("Hide or show the text")
STATEMENT = later("Statement")
NO_SUCH_VOTE = later("There is no vote at this address. Please check the link in your message.")
NO_PAGE = later(
    "This election has no online ballot page. Members vote through the people who run it."
)


def your_share(votes: Votes) -> str:
    """Says how many votes a ballot has, if members have different numbers."""
    return say("Your vote has a weight of {votes}.", votes=votes)


def hint(kind: str, most: int, candidates: int) -> str:
    """Says how to fill in a question."""
    if kind == "ranked" and most >= candidates:
        return say(
            "Rank them in order of preference, starting with your first choice. You can rank as "
            "many as you like."
        )
    if kind == "ranked":
        return say_count(
            most,
            "Mark your first choice.",
            "Rank them in order of preference, starting with your first choice. You can rank up "
            "to {n}.",
        )
    if kind == "scores":
        return say("Give each one a score from 0 to {most}, where {most} is the best.", most=most)
    if kind == "one":
        return say("Choose one.")
    if most >= candidates:
        return say("Choose as many as you like.")
    return say_count(most, "Choose up to {n} candidate.", "Choose up to {n} candidates.")


def score(given: int, most: int) -> str:
    """Returns a score with its scale, so that nobody takes it for a rank."""
    return say("{score} of {most}", score=given, most=most)


def too_many(title: str, most: int) -> str:
    """A question has too many marks."""
    return say_count(
        most,
        "{title}: you can choose only one. Please clear the others.",
        "{title}: you can choose up to {n}. Please clear some of your choices.",
        title=title,
    )


def not_ranked(number: int) -> str:
    """A ranked ballot leaves some candidates out."""
    return say_count(
        number,
        "You have left {n} candidate unranked. If everyone you ranked is eliminated, your vote "
        "is not passed on to anyone else.",
        "You have left {n} candidates unranked. If everyone you ranked is eliminated, your vote "
        "is not passed on to anyone else.",
    )
