package vocabulary

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"testing"
)

const moduleRoot = "../../../.."

func TestCheckTellsPrivateTermsFromStandardOnes(t *testing.T) {
	for _, text := range []string{"the job begins\nagain", "8 GPUs in all, 2 per task", "asks for 8 in all", "Control groups are off"} {
		if Check(text) == nil {
			t.Errorf("%q passes", text)
		}
	}
	for _, text := range []string{"the job restarts", "jobs in all partitions", "no default account for user alice"} {
		if err := Check(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// isExempt reports whether a directory has no messages for users, or has the private terms on purpose.
func isExempt(dir string) bool {
	switch dir {
	case "e2e", "proto/muster", "cmd/internal/tools/vocabulary":
		return true
	}
	name := path.Base(dir)
	return name == "testdata" || (name != "." && strings.HasPrefix(name, "."))
}

func TestMessagesUseStandardTerms(t *testing.T) {
	sources := os.DirFS(moduleRoot)
	checked := 0
	err := fs.WalkDir(sources, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && isExempt(name) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, path.Join(moduleRoot, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			text, isMessage := messageOf(node)
			if !isMessage {
				continue
			}
			checked++
			if err := Check(text); err != nil {
				t.Errorf("%s:%d: %v", name, positions.Position(node.Pos()).Line, err)
			}
		}
		return nil
	})
	if err != nil || checked == 0 {
		t.Fatalf("checked %d messages: %v", checked, err)
	}
}

// messageOf returns the value of a string literal that has several words. Single words are keys, flag names and enum values.
func messageOf(node ast.Node) (string, bool) {
	literal, isLiteral := node.(*ast.BasicLit)
	if !isLiteral || literal.Kind != token.STRING {
		return "", false
	}
	text, err := strconv.Unquote(literal.Value)
	return text, err == nil && strings.Contains(text, " ")
}
