"""Copies of a cluster's directory that have lost their file modes, or have an earlier key."""

import os
import shlex
from pathlib import Path

import pytest
from lab.isolation import ROOT, needs_root
from lab.pages import blocks, commands

pytestmark = [pytest.mark.slow, pytest.mark.hosts("alpha")]


def test_open_keys_are_closed_by_each_command_that_writes(lab):
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    assert "chmod" not in lab.retry("", "nsctl cluster verify lab")
    lab.run("", "chmod -R go+rX lab")
    for command in "verify lab", "update lab --dry-run":
        assert "has mode 644. Run chmod -R go= lab" in lab.run("", f"nsctl cluster {command}")
    for command in "update lab", "rotate-key lab", "init --add beta --out lab":
        output = lab.run("", f"chmod -R go+rX lab && nsctl cluster {command}")
        assert "closed the keys in lab" in output and "Run chmod" not in output
        assert lab.run("", "find lab -perm /077 ! -name .gitignore ! -path 'lab/beta/*'") == ""
    lab.run("", """echo 'key = "secret"' >> lab/admin/cluster.toml && nsctl cluster update lab""")
    assert set(lab.run("", "stat -c %a lab/*/{cluster.key,cluster.toml,hearthd.toml,nsctl.toml}").split()) == {"600"}


def test_an_outdated_key_is_reported_once(lab):
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    lab.run("", f"echo {'0123456789abcdef' * 4} | tee lab/*/cluster.key")
    output = lab.run("", "nsctl cluster verify lab", 6)
    assert output.count("does not accept the given cluster key, which") == 1
    assert "get the current copy" in output and "HMAC" not in output and "TLS" not in output


def test_a_repository_in_an_open_directory_is_closed(lab):
    lab.run("", "umask 022 && nsctl cluster init alpha --out lab && chmod 755 lab && git init -q lab")
    assert lab.run("", "nsctl cluster update lab > /dev/null && stat -c %a lab") == "700\n"
    # A directory that has other files too is not the cluster's to close.
    lab.run("", "chmod 755 lab && touch lab/notes")
    assert lab.run("", "nsctl cluster update lab > /dev/null && stat -c %a lab lab/.git") == "755\n700\n"


def test_the_recipe_for_sharing_admits_a_colleague_and_no_other_account(lab):
    needs_root("a second account")
    first, colleague, outsider = 61001, 61002, 61003
    os.environ.update({f"GIT_{who}_{what}": "test" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")})

    def run_as(user, command, code=0):
        groups = "--clear-groups" if user == outsider else "--groups sudo"
        script = f"umask 022 && export HOME=/mnt/{user} REPO=/mnt/lab.git && mkdir -p ~ && cd /mnt && {command}"
        return lab.run("", f"setpriv --reuid {user} --regid {user} {groups} bash -c {shlex.quote(script)}", code)

    lab.run("", "umask 022 && nsctl cluster init alpha --out lab")
    lab.run("", f"mount -n -t tmpfs -o mode=1777 tmpfs /mnt && mv lab /mnt && chown -R {first}:{first} /mnt/lab")
    page = blocks((ROOT / "docs/guides/cluster-directory.md").read_text())
    share, clone, *_ = (" && ".join(it[0] for it in commands(body)) for _, info, body in page if info == "console")
    run_as(first, share)
    run_as(colleague, clone)
    run_as(colleague, "cd second && echo '# new' >> admin/access.toml && git commit -qam Edit && git push -q")
    run_as(first, "git -C lab pull -q && grep '# new' lab/admin/access.toml")
    assert Path("/mnt/second/admin/ca-key.pem").read_text() == Path("/mnt/lab/admin/ca-key.pem").read_text()

    assert run_as(outsider, "find lab lab.git second -type f -readable 2> /dev/null", None) == ""
