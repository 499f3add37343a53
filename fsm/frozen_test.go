package fsm

import (
	"embed"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Feature levels 1 to 7 hash message text, so a replica that words a message differently there leaves the cluster. These tests
// freeze that text. To reword a message, keep the old literal for levels below level.DigestWithoutText.

// compiledSources are embedded so that the test sees what was compiled, also under go test -overlay.
//
//go:embed *.go */*.go internal/*/*.go
var compiledSources embed.FS

// withoutFrozenTexts are packages whose literals must not stand in for a frozen one. wording repeats many of them.
var withoutFrozenTexts = []string{"internal/auditentry", "internal/jobedit", "internal/msgtext", "internal/wording"}

// countLiterals counts the string literals in a package's sources, tests left out. pkg is a path from the module's root, and
// "fsm" includes the packages below fsm/internal.
func countLiterals(t *testing.T, pkg string) map[string]int {
	t.Helper()
	sources, dir := os.DirFS(".."), pkg
	if below, embedded := strings.CutPrefix(pkg, "fsm"); embedded {
		sources, dir = compiledSources, "."+below
	}
	files, err := fs.Glob(sources, path.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	if pkg == "fsm" {
		parts, err := fs.Glob(sources, "internal/*/*.go")
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, parts...)
	}
	counts := make(map[string]int)
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") || slices.Contains(withoutFrozenTexts, path.Dir(name)) {
			continue
		}
		source, err := fs.ReadFile(sources, name)
		if err != nil {
			t.Fatal(err)
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			literal, isLiteral := node.(*ast.BasicLit)
			if !isLiteral || literal.Kind != token.STRING {
				continue
			}
			value, err := strconv.Unquote(literal.Value)
			if err != nil {
				t.Fatal(err)
			}
			counts[value]++
		}
	}
	return counts
}

func TestTextsOfHashedLevelsAreFrozen(t *testing.T) {
	const golden = "testdata/frozen_texts.txt"
	content, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	literals := make(map[string]map[string]int)
	for line := range strings.Lines(string(content)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		var pkg, frozen string
		var want int
		if _, err := fmt.Sscanf(line, "%s %d %q", &pkg, &want, &frozen); err != nil {
			t.Fatalf("%s: %q: %v", golden, line, err)
		}
		if literals[pkg] == nil {
			literals[pkg] = countLiterals(t, pkg)
		}
		if got := literals[pkg][frozen]; got < want {
			t.Errorf("%s has %q %d times, not %d. Keep this wording below level.DigestWithoutText; if it only moved or was merged, correct %s",
				pkg, frozen, got, want, golden)
		}
	}
}
