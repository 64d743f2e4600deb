"""Codes keep the order of their groups in right-to-left text."""

import pytest
from msgspec.structs import replace

from ballot.i18n.language import language, say, speaking
from ballot.office.database import Mail, Member
from ballot.office.mail.mail_texts import filled
from ballot.report.box_numbers import box_line
from ballot.report.names import visible
from tests.ballot.office.mails import SITES
from tests.ballot.web.board_site import KEY, PATH, board_site

CODE = "2345-ABCD-6789-EFGH"
FROM_LEFT_TO_RIGHT = """({firstChild: text}) => [...text.data].map((character, at) => {
  const range = document.createRange()
  range.setStart(text, at)
  range.setEnd(text, at + 1)
  return {character, x: range.getBoundingClientRect().x}
}).sort((a, b) => a.x - b.x).map(each => each.character).join("")"""


@pytest.mark.long
def test_a_code_that_begins_with_digits_keeps_its_order_in_arabic(tmp_path, browser):
    with board_site(tmp_path, ["Ann"]) as board:
        member = board.store.members(KEY)[0]
        board.store.save_members(KEY, [replace(member, language="ar")])
        letters = board.press("Ann", f"{PATH}/links", who="all", form="letters").text
    page = browser.new_page()
    page.set_content(letters.replace(member.code, CODE))
    assert page.locator("[dir=rtl] .big-code").evaluate(FROM_LEFT_TO_RIGHT) == CODE


@pytest.mark.long
def test_emails_and_box_numbers_keep_the_order_in_arabic(tmp_path, browser):
    with speaking(language("ar")), board_site(tmp_path, ["Ann"]) as board:
        text = say("If a page asks for your code: {code}")
        mail = Mail(key=KEY, kind="invitation", address="", subject="", text=text, language="ar")
        member = Member(number=1, name="Jo", code=CODE)
        email = filled(mail, board.store.vote(KEY), [member], SITES).text
        box = visible(box_line(CODE))
    assert CODE in email.split()  # members can copy it without an invisible character
    assert "[U+" not in box
    page = browser.new_page()
    page.set_content(f'<body dir="rtl"><p>{email}</p><p>{box}</p>')
    shown = [line.evaluate(FROM_LEFT_TO_RIGHT) for line in page.locator("p").all()]
    assert [CODE in line for line in shown] == [True, True]
