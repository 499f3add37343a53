//go:build integration

package packages

import (
	"debug/elf"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// wantOldGlibcSuffices checks what the loader of glibc 2.28 asks of the programs that use cgo, and that they still work here.
func wantOldGlibcSuffices(t *testing.T, binDir string) {
	t.Helper()
	for _, name := range []string{"muster-gpu", "muster-pmix"} {
		program, err := elf.Open(filepath.Join(binDir, name))
		if err != nil {
			t.Fatal(err)
		}
		defer program.Close()
		if found, _ := program.DynValue(elf.DT_TEXTREL); len(found) > 0 {
			t.Errorf("%s has text relocations, which SELinux forbids", name)
		}
		libraries, err := program.ImportedLibraries()
		if want := []string{"libpthread.so.0", "libdl.so.2", "libc.so.6"}; !slices.Equal(libraries, want) {
			t.Errorf("%s loads %v (%v), want %v in this order", name, libraries, err, want)
		}
		symbols, err := program.ImportedSymbols()
		if err != nil {
			t.Fatal(err)
		}
		for _, symbol := range symbols {
			var minor int
			if _, err := fmt.Sscanf(symbol.Version, "GLIBC_2.%d", &minor); err == nil && minor > 28 {
				t.Errorf("%s needs %s@%s", name, symbol.Name, symbol.Version)
			}
		}
	}
	shell(t, binDir, "./muster-gpu inventory && ./muster-pmix --version")
}

func TestPackagingRefusesAProgramThatNeedsANewerGlibc(t *testing.T) {
	needPrograms(t, "cc", "readelf")
	dir := t.TempDir()
	shell(t, dir, `echo 'int gettid(void); int main(void) { return gettid(); }' | cc -x c -o program -`)
	check := "CHECK=" + filepath.Join(repository(t), "ops/deploy/glibc/check.sh")
	out, err := tryShell(dir, `"$CHECK" 2.28 program`, check)
	if err == nil || !strings.Contains(out, "gettid@GLIBC_2.30") || !strings.Contains(out, "CC_amd64") {
		t.Errorf("%v, want the function and a remedy:\n%s", err, out)
	}
	shell(t, dir, `"$CHECK" 2.34 program`, check)
}
