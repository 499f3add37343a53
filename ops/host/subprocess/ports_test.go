package subprocess

import (
	"net"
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

func TestFreeAddressesAreDifferentAndOutsideTheKernelsRange(t *testing.T) {
	addresses, err := FreeAddresses(50)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, a := range addresses {
		if seen[a] {
			t.Errorf("%s twice", a)
		}
		seen[a] = true
		address, err := net.ResolveTCPAddr("tcp", a)
		if err != nil || address.Port >= 32768 || !address.IP.IsLoopback() {
			t.Errorf("%s, %v", a, err)
		}
	}
	if _, err := FreeAddresses(1 << 20); err == nil {
		t.Error("a million ports were found")
	}
}
