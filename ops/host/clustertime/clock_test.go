package clustertime

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyConfirmedStepsAreFollowed(t *testing.T) {
	var uptime, wallError time.Duration
	at := func(off time.Duration) time.Time { return time.Unix(1e9, 0).Add(uptime + off) }
	c := &clock{wall: func() time.Time { return at(wallError) }, uptime: func() time.Duration { return uptime }}
	const nothing = -1
	for _, step := range []struct {
		name                           string
		after, wall, told, delay, want time.Duration
	}{
		{name: "the wall clock counts at first", wall: time.Hour, told: nothing, want: time.Hour},
		{name: "a confirmation replaces it", wall: time.Hour},
		{name: "a step is ignored", after: time.Minute, wall: -time.Hour, told: nothing},
		{name: "a delayed answer changes nothing", wall: -time.Hour, told: -time.Minute, delay: time.Minute},
		{name: "a small error is kept", wall: time.Second, want: time.Second},
		{name: "a paused host catches up", told: time.Hour, want: time.Hour},
		{name: "an earlier time is doubted", told: time.Minute, want: time.Hour},
		{name: "but not for long", after: setBackAfter, told: time.Minute, want: time.Minute},
		{name: "a confirmation ends", after: holdFor, told: nothing},
	} {
		uptime, wallError = uptime+step.after, step.wall
		if step.told != nothing {
			c.observe(at(step.told), step.delay, time.Time{})
		}
		if got := c.correct(c.wall()).Sub(at(0)); got != step.want {
			t.Fatalf("%s: off by %v, want %v", step.name, got, step.want)
		}
	}
}

func TestATimeFromAnotherBootIsNotInherited(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(filepath.Join(dir, "agent.sock"), link); err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]bool{bootID(): true, "another": false} {
		if err := os.WriteFile(filepath.Join(dir, fileName), fmt.Appendf(nil, fileFormat, id, 1, 1, 0), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := (&sharedFile{socket: link}).read(0) != nil; got != want {
			t.Errorf("boot %s: inherited is %v", id, got)
		}
	}
}
