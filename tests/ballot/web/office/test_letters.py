"""The printed letter with a member's code."""

import pytest
from msgspec.structs import replace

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
