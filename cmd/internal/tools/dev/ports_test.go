package dev

import (
	"os"
	"path/filepath"
	"testing"
)

func TestClustersTakeTheirPortsOneAfterAnother(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ports")
	first := takeTurn(path, 13)
	if got, want := takeTurn(path, 7), (first+13)%(highestPort-lowestPort); got != want {
		t.Errorf("the second cluster begins at %d, want %d", got, want)
	}
}

func TestALinkInPlaceOfThePortFileIsNotWritten(t *testing.T) {
	for name, link := range map[string]func(string, string) error{"symbolic": os.Symlink, "hard": os.Link} {
		dir := t.TempDir()
		target, path := filepath.Join(dir, "target"), filepath.Join(dir, "ports")
		if err := os.WriteFile(target, []byte("precious"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := link(target, path); err != nil {
			t.Fatal(err)
		}
		takeTurn(path, 1)
		if text, _ := os.ReadFile(target); string(text) != "precious" {
			t.Errorf("the target of a %s link now holds %q", name, text)
		}
	}
}
