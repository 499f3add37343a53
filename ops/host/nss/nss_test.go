package nss

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// machine is a resolver over its own /etc, with a getent that answers from files in the same directory.
type machine struct {
	*Resolver
	t   *testing.T
	dir string
	now time.Time
}

const fakeGetent = `#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >> calls
[ -e hang ] && exec sleep 60
[ "$2" = initgroups ] && { echo "$3 $(cat "initgroups-$3" 2>/dev/null)"; exit 0; }
cat "$2-$3" 2>/dev/null || exit 2
`

func newMachine(t *testing.T, modules string) *machine {
	m := &machine{t: t, dir: t.TempDir(), now: time.Unix(1e9, 0)}
	m.Resolver = newResolver(m.dir, func() string { return filepath.Join(m.dir, "getent") }, func() time.Time { return m.now })
	m.write("getent", fakeGetent)
	m.write("calls", "")
	m.write("nsswitch.conf", "passwd: "+modules+"\ngroup: "+modules+"\nhosts: files dns\n")
	m.write("passwd", "# comment\n+::::::\nbob:x:1000:1000::/home/bob:/bin/sh\n")
	m.write("group", "bob:x:1000:\nstaff:x:50:bobby,bob\nother:x:51:bobby\n")
	m.write("passwd-5001", "alice:*:5001:5000:Alice:/home/alice:/bin/bash\n")
	m.write("passwd-alice", "alice:*:5001:5000:Alice:/home/alice:/bin/bash\n")
	m.write("group-6000", "lab:*:6000:alice,bob\n")
	m.write("initgroups-alice", "6000")
	m.write("initgroups-bob", "50 6000")
	return m
}

func (m *machine) write(name, text string) {
	if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o755); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) remove(names ...string) {
	for _, name := range names {
		if err := os.Remove(filepath.Join(m.dir, name)); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m *machine) calls() int {
	data, _ := os.ReadFile(filepath.Join(m.dir, "calls"))
	return strings.Count(string(data), "\n")
}

func (m *machine) wantGroups(when string, uid uint32, want ...uint32) {
	m.t.Helper()
	if account, err := m.Account(uid); err != nil || !slices.Equal(account.Groups, want) {
		m.t.Errorf("%s: user %d has groups %v (%v), want %v", when, uid, account.Groups, err, want)
	}
}

func TestLocalUsersStartNoProcess(t *testing.T) {
	m := newMachine(t, "files systemd")
	m.wantGroups("files only", 1000, 50, 1000)
	user, err := m.UserByName("bob")
	if want := (User{Name: "bob", UID: 1000, GID: 1000, Home: "/home/bob"}); err != nil || user != want {
		t.Errorf("bob is %+v (%v)", user, err)
	}
	if name, err := m.GroupName(50); name != "staff" {
		t.Errorf("group 50 is %q (%v)", name, err)
	}
	if m.calls() != 0 || m.HasDirectory() {
		t.Errorf("getent was called %d times; HasDirectory is %v", m.calls(), m.HasDirectory())
	}
}

func TestDirectoryUsersAreCached(t *testing.T) {
	m := newMachine(t, "files [SUCCESS=merge] sss")
	m.wantGroups("first lookup", 5001, 5000, 6000)
	before := m.calls()
	m.wantGroups("second lookup", 5001, 5000, 6000)
	if m.calls() != before {
		t.Error("the second lookup called getent")
	}
	if _, err := m.UserByID(5002); !errors.Is(err, ErrNotFound) {
		t.Errorf("an unknown user: %v", err)
	}
}

func TestLastGoodAnswerOutlivesAnOutageForADay(t *testing.T) {
	m := newMachine(t, "files ldap")
	m.wantGroups("directory up", 5001, 5000, 6000)
	m.wantGroups("directory up", 1000, 50, 1000, 6000)
	m.remove("passwd-5001", "group-6000", "initgroups-alice")
	m.write("initgroups-bob", "50")
	m.now = m.now.Add(time.Hour)
	m.wantGroups("directory down", 5001, 5000, 6000)
	m.wantGroups("directory down", 1000, 50, 1000, 6000)
	m.now = m.now.Add(keepLastGood)
	m.wantGroups("a day later", 1000, 50, 1000)
	if _, err := m.Account(5001); !errors.Is(err, ErrNotFound) {
		t.Errorf("a day later: %v", err)
	}
}

func TestRemovalsTakeEffect(t *testing.T) {
	m := newMachine(t, "files ldap")
	m.wantGroups("member", 5001, 5000, 6000)
	m.wantGroups("local user", 1000, 50, 1000, 6000)
	m.write("initgroups-alice", "")
	m.write("passwd", "")
	m.now = m.now.Add(answerTTL)
	m.wantGroups("left a group that still exists", 5001, 5000)
	if _, err := m.Account(1000); !errors.Is(err, ErrNotFound) {
		t.Errorf("a user removed from the file: %v", err)
	}
}

func TestHungDirectoryIsWaitedForOnce(t *testing.T) {
	m := newMachine(t, "files ldap")
	m.write("hang", "")
	m.sources.timeout = 100 * time.Millisecond
	for uid := uint32(5001); uid < 5010; uid++ {
		if _, err := m.UserByID(uid); !errors.Is(err, ErrUnavailable) {
			t.Errorf("user %d: %v", uid, err)
		}
	}
	if m.calls() > 1 {
		t.Errorf("getent was called %d times", m.calls())
	}
	if account, err := m.Account(1000); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a local user got groups %v without the directory (%v)", account.Groups, err)
	}
	m.remove("hang")
	m.sources.timeout, m.now = time.Minute, m.now.Add(pauseAfterTimeout)
	m.wantGroups("directory back", 5001, 5000, 6000)
}

func TestNamesStayText(t *testing.T) {
	m := newMachine(t, "files ldap")
	for _, name := range []string{"", "-s", "--service=files", "5001", "+5001", " 5001", "\t5001", "a\nb", "a\x00", strings.Repeat("a", 300)} {
		if user, err := m.UserByName(name); !errors.Is(err, ErrNotFound) {
			t.Errorf("%q is %+v (%v)", name, user, err)
		}
	}
	if m.calls() != 0 {
		t.Errorf("getent was called %d times", m.calls())
	}
}

func TestCacheIsBounded(t *testing.T) {
	c := cache[int]{now: time.Now}
	for id := range uint32(maxEntries + 10) {
		c.entry(byID(id))
	}
	if len(c.entries) != maxEntries {
		t.Errorf("%d entries", len(c.entries))
	}
}

func TestAnOlderRecordDoesNotRestoreARevokedGroup(t *testing.T) {
	m := newMachine(t, "files ldap")
	m.remove("passwd-5001")
	alice := User{Name: "alice", UID: 5001, GID: 5000}
	m.Restore(alice, []uint32{5000, 6000}, m.now.Add(-3*time.Hour))
	m.Restore(alice, []uint32{5000}, m.now.Add(-time.Hour))
	m.Restore(alice, []uint32{5000, 6000}, m.now.Add(-2*time.Hour))
	m.wantGroups("directory down", 5001, 5000)
}
