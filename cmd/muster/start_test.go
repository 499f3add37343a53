package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// These bound what a package allocates before main. A table of options fits; a few regular expressions, or a look at a descriptor, do not.
const (
	maxInitBytes   = 64 << 10
	maxInitObjects = 150
)

// Every call of muster pays for the initialisers of all its packages, which include most of Slurm's commands.
func TestPackagesDoLittleWorkBeforeMain(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.Command(self, "-test.run=^$")
	command.Args[0] = "muster" // see lazyregexp
	command.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, trace)
	}
	checked := 0
	for line := range strings.Lines(string(trace)) {
		var path string
		var at, took float64
		var bytes, objects int
		_, err := fmt.Sscanf(line, "init github.com/muster-hpc/muster/%s @%f ms, %f ms clock, %d bytes, %d allocs", &path, &at, &took, &bytes, &objects)
		if isGenerated := strings.HasPrefix(path, "proto/muster/"); err != nil || isGenerated {
			continue
		}
		checked++
		if bytes > maxInitBytes || objects > maxInitObjects {
			t.Errorf("%s allocates %d bytes in %d objects before main; use lazyregexp or sync.OnceValue", path, bytes, objects)
		}
	}
	if checked == 0 {
		t.Errorf("the trace names no package of this module:\n%s", trace)
	}
}
