"""What a worker tells the server of its handler's commits. test/failover lets the server lose them."""

import json

from pg_queen._own_commits import OwnCommits


def checked(fragment):
    return json.loads(fragment[1][2]) if len(fragment[1]) > 1 else {"acked": None, "steps": []}


def names(account):
    return sorted(it["step"] for it in account["steps"])


def saved(*steps):
    commits = OwnCommits("run")
    for step in steps:
        commits.note(step, commits.before(step), True)
    return commits


def test_names_have_no_escapes_that_sql_ascii_refuses():
    assert "é" in saved("é").to_json()


def test_a_refused_step_vouches_for_nothing():
    commits = saved("a")
    commits.note("b", commits.before("b"), False)
    assert names(json.loads(commits.to_json())) == ["a", "b"]


def test_a_step_that_is_tried_again_builds_on_the_same_as_at_first():
    commits = saved("a", "b", "c")
    assert [names(checked(commits.checked("id", "lease", step))) for step in "abcd"] == [[], ["a"], ["b"], ["c"]]


def test_a_step_whose_commit_has_failed_is_not_missed():
    commits = saved("a", "b")
    commits.forget("b")
    assert names(json.loads(commits.to_json())) == ["a"]


def test_an_ack_builds_only_on_lower_ones():
    commits = OwnCommits("run")
    assert [checked(commits.acking("lease", it))["acked"] for it in (0, 0, 5, 5, 3, 6)] == [None, None, 0, 0, 0, 5]
