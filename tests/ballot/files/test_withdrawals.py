"""`--read withdrawn=` works for every format."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.files.dataset import counted
from ballot.files.export.folder import SAMPLE, save
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import told, with_unused
from ballot.report.names import candidate_names

FILES = {
    "a.blt": '3 1\n3 1 2 0\n2 3 0\n0\n"Ida"\n"Jon"\n"Kim"\n"Captain"\n',
    "a.abif": "3:Ida>Jon\n2:Kim\n",
    "a.cvotes": "#/Candidates: Ida; Jon; Kim\nIda > Jon * 3\nKim * 2\n",
    "a.csv": "Votes,1st choice,2nd choice\n3,Ida,Jon\n2,Kim,\n",
}


@pytest.mark.parametrize("method", ["irv", "plurality"])
@pytest.mark.parametrize("name", FILES)
def test_later_ranks_move_up(tmp_path, name, method):
    file = tmp_path / name
    file.write_text(FILES[name])
    read = ["withdrawn=ida"]
    data = load_election(file, method=method, told=told(read))
    assert counted(data).winners == ("Jon",)
    assert with_unused(data, read).notes == data.notes
    with pytest.raises(FileError, match="did you mean 'Ida'"):
        load_election(file, told=told(["withdrawn=Idaa"]))


@pytest.mark.long
def test_the_winner_of_a_folder_can_withdraw():
    data = load_election(SAMPLE)
    winner = counted(data).winners[0]
    name = next(one.name for one in data.definition.contest.candidates if one.id == winner)
    without = load_election(SAMPLE, told=told([f"withdrawn={name}"]))
    assert counted(without).winners[0] != winner
    assert without.expected is None


NAMES = ("Ida Roe (Greens)", "José (Reds)", "Jose", "Kim (A)", "Kim (B)", "Lea " * 12 + "Long")


@pytest.mark.parametrize("ending", ["blt", "csv", "folder"])
def test_each_name_works_as_the_result_prints_it(tmp_path, ending):
    file = tmp_path / f"a.{'csv' if ending == 'csv' else 'blt'}"
    quoted = "".join(f'"{name}"\n' for name in NAMES)
    table = ",".join(NAMES) + "\n1,2,3,4,5,6\n6,5,4,3,2,1\n"
    file.write_text(table if ending == "csv" else f'6 1\n1 1 2 3 4 5 6 0\n0\n{quoted}"Chair"\n')
    data = load_election(file)
    if ending == "folder":
        file = tmp_path / "folder"
        save(replace(data, path=file))
    printed = candidate_names(data.definition.contest)
    for id, name in printed.items():
        for typed in {name.short, name.full}:
            left = load_election(file, told=told([f"withdrawn={typed}"])).present.contest
            assert {each.id for each in left.candidates} == printed.keys() - {id}
