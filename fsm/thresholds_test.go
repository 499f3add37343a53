package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A recorded log notices a changed threshold only if one of its commands falls between the old value and the new one.
// This file therefore pins the constants themselves, in this package and in those of the module that it imports.

const (
	thresholdsFile   = "testdata/thresholds.txt"
	thresholdsHeader = "# The constants in each declaration at the last release, in source order; see thresholds_test.go.\n"
	thresholdsAdvice = "Controllers of different versions must decide alike at a released level. Keep the old value there, and use " +
		"the new one from a new feature level on. If the code only moved or was renamed, or Apply does not use it, correct its line in " +
		thresholdsFile + " by hand."
	modulePrefix = "github.com/muster-hpc/muster/"
)

// constantTable has the constants of each declaration, under a name such as fsm.harmlessOutageS or fsm.Machine.watch.
type constantTable map[string][]string

func TestThresholdsOfReleasedLevelsAreFrozen(t *testing.T) {
	// Only an unreleased level may add to a declaration. While -release runs, the file is still that of the level before.
	isKept := slices.Equal[[]string]
	if MaxLevel > releasedLevel || *recordAnswers {
		isKept = keepsConstants
	}
	current, released := constantsOfApply(t), readThresholds(t)
	for _, name := range slices.Sorted(maps.Keys(released)) {
		if !isKept(current[name], released[name]) {
			t.Errorf("%s was released with %v, and has %v", name, released[name], current[name])
		}
	}
	if t.Failed() {
		t.Fatal(thresholdsAdvice)
	}
	if *recordAnswers {
		writeThresholds(t, current)
	}
}

// keepsConstants reports whether current has all released constants in their order.
func keepsConstants(current, released []string) bool {
	for _, value := range released {
		at := slices.Index(current, value)
		if at < 0 {
			return false
		}
		current = current[at+1:]
	}
	return true
}

func readThresholds(t *testing.T) constantTable {
	content, err := os.ReadFile(thresholdsFile)
	if err != nil {
		t.Fatal(err)
	}
	table := constantTable{}
	for line := range strings.Lines(string(content)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			table[words[0]] = words[1:]
		}
	}
	return table
}

func writeThresholds(t *testing.T, table constantTable) {
	content := []byte(thresholdsHeader)
	for _, name := range slices.Sorted(maps.Keys(table)) {
		content = fmt.Appendln(content, name, strings.Join(table[name], " "))
	}
	if err := os.WriteFile(thresholdsFile, content, 0o644); err != nil {
		t.Fatal(err)
	}
}

// listedPackage has the fields of go list that the type checker needs.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
}

func listDependencies(t *testing.T) map[string]listedPackage {
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	packages := map[string]listedPackage{}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		packages[p.ImportPath] = p
	}
	return packages
}

func constantsOfApply(t *testing.T) constantTable {
	packages, positions, table := listDependencies(t), token.NewFileSet(), constantTable{}
	openExport := func(path string) (io.ReadCloser, error) { return os.Open(packages[path].Export) }
	checker := types.Config{Importer: importer.ForCompiler(positions, "gc", openExport)}
	for path, p := range packages {
		pkg, isOfModule := strings.CutPrefix(path, modulePrefix)
		if isProto := strings.HasPrefix(pkg, "proto/muster/"); !isOfModule || isProto {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		if _, err := checker.Check(path, positions, files, info); err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			table.addFile(pkg, file, info)
		}
	}
	delete(table, "fsm/level.Max")
	return table
}

func (table constantTable) addFile(pkg string, file *ast.File, info *types.Info) {
	add := func(name string, code ast.Node) {
		if key, values := pkg+"."+name, constantsIn(code, info); len(values) > 0 {
			table[key] = append(table[key], values...)
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch d := node.(type) {
		case *ast.FuncDecl:
			add(functionName(d), d)
		case *ast.TypeSpec: // The length of an array may be a limit.
			add(d.Name.Name, d)
		case *ast.ValueSpec:
			for i, value := range d.Values {
				add(d.Names[i].Name, value)
			}
		default:
			return true
		}
		return false
	})
}

func functionName(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return d.Name.Name
	}
	receiver, _, _ := strings.Cut(types.ExprString(d.Recv.List[0].Type), "[")
	return strings.TrimPrefix(receiver, "*") + "." + d.Name.Name
}

var (
	// orderings are pinned, because > in the place of >= moves a threshold by one.
	orderings = []token.Token{token.LSS, token.LEQ, token.GTR, token.GEQ}
	// highestLevel matches the one number that is meant to rise.
	highestLevel = regexp.MustCompile(`^Max$|\blevel\.Max\b|\bMaxLevel\b`)
	// repeatBound matches a limit within a regular expression, such as {1,64}.
	repeatBound = regexp.MustCompile(`\{\d+,?\d*\}`)
)

// constantsIn returns the orderings in some code, and the values of its constant expressions: numbers, booleans, values of
// enumerations, words and patterns. So 2*time.Minute is one number, and giving it a name changes nothing.
func constantsIn(code ast.Node, info *types.Info) (values []string) {
	ast.Inspect(code, func(node ast.Node) bool {
		if binary, ok := node.(*ast.BinaryExpr); ok && slices.Contains(orderings, binary.Op) {
			values = append(values, binary.Op.String())
		}
		expr, _ := node.(ast.Expr)
		switch value := info.Types[expr].Value; {
		case value == nil:
			return true
		case value.Kind() == constant.String:
			values = append(values, pinnedPartsOf(constant.StringVal(value))...)
		case !highestLevel.MatchString(types.ExprString(expr)):
			values = append(values, value.ExactString())
		}
		return false
	})
	return values
}

// pinnedPartsOf takes a string with a space for a message, which may be reworded.
func pinnedPartsOf(text string) []string {
	parts := repeatBound.FindAllString(text, -1)
	if text != "" && !strings.Contains(text, " ") {
		parts = append(parts, strconv.QuoteToASCII(text))
	}
	return parts
}

func TestEveryKindOfThresholdIsPinned(t *testing.T) {
	const source = `package p
type response int
type window [8]int
const warn, act response = 2, 3
const base = 30
const derived = 2 * base
var rows = []struct{ name, help string; r response; isOn bool }{{"crash", "a message", act, true}}
var pattern = "^[a-z ]{1,64}$"
func (window) decide(n int) response {
	if n > 1 && n <= derived+5 {
		return warn
	}
	return 0
}`
	positions, info := token.NewFileSet(), &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	file, err := parser.ParseFile(positions, "p.go", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := new(types.Config).Check("p", positions, []*ast.File{file}, info); err != nil {
		t.Fatal(err)
	}
	got := constantTable{}
	got.addFile("p", file, info)
	want := constantTable{
		"p.window": {"8"}, "p.warn": {"2"}, "p.act": {"3"}, "p.base": {"30"}, "p.derived": {"60"},
		"p.rows":          {`"crash"`, "3", "true"},
		"p.pattern":       {"{1,64}"},
		"p.window.decide": {">", "1", "<=", "65", "2", "0"},
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("pinned %v, want %v", got, want)
	}
}
