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
	"strings"
	"testing"
)

// A recorded log notices a changed threshold only if one of its commands falls between the old value and the new one.
// This file therefore pins the numbers themselves, in this package and in those of the module that it imports.

const (
	thresholdsFile   = "testdata/thresholds.txt"
	thresholdsHeader = "# The numbers in each declaration at the last release, in source order; see thresholds_test.go.\n"
	thresholdsAdvice = "Controllers of different versions must decide alike at a released level. Keep the old number there, and use " +
		"the new one from a new feature level on. If the code only moved or was renamed, or Apply does not use it, correct its line in " +
		thresholdsFile + " by hand."
	modulePrefix = "github.com/muster-hpc/muster/"
)

// numberTable has the numbers of each declaration, under a name such as fsm.harmlessOutageS or fsm.Machine.watch.
type numberTable map[string][]string

func TestThresholdsOfReleasedLevelsAreFrozen(t *testing.T) {
	current, released := numbersOfApply(t), readThresholds(t)
	for _, name := range slices.Sorted(maps.Keys(released)) {
		if !keepsNumbers(current[name], released[name]) {
			t.Errorf("%s was released with the numbers %v, and has %v", name, released[name], current[name])
		}
	}
	if t.Failed() {
		t.Fatal(thresholdsAdvice)
	}
	if *recordAnswers {
		writeThresholds(t, current)
	}
}

// keepsNumbers reports whether current has all released numbers in their order. Later levels may add others.
func keepsNumbers(current, released []string) bool {
	for _, number := range released {
		at := slices.Index(current, number)
		if at < 0 {
			return false
		}
		current = current[at+1:]
	}
	return true
}

func readThresholds(t *testing.T) numberTable {
	content, err := os.ReadFile(thresholdsFile)
	if err != nil {
		t.Fatal(err)
	}
	table := numberTable{}
	for line := range strings.Lines(string(content)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			table[words[0]] = words[1:]
		}
	}
	return table
}

func writeThresholds(t *testing.T, table numberTable) {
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

func numbersOfApply(t *testing.T) numberTable {
	packages, positions, table := listDependencies(t), token.NewFileSet(), numberTable{}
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
	delete(table, "fsm.MaxLevel")
	return table
}

func (table numberTable) addFile(pkg string, file *ast.File, info *types.Info) {
	add := func(name string, numbers []string) {
		if key := pkg + "." + name; len(numbers) > 0 {
			table[key] = append(table[key], numbers...)
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch d := node.(type) {
		case *ast.FuncDecl:
			add(functionName(d), numbersIn(d, info))
			return false
		case *ast.ValueSpec:
			for i, value := range d.Values {
				if number := info.Types[value].Value; isNumber(number) {
					add(d.Names[i].Name, []string{number.ExactString()})
				} else {
					add(d.Names[i].Name, numbersIn(value, info))
				}
			}
			return false
		}
		return true
	})
}

func functionName(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return d.Name.Name
	}
	receiver, _, _ := strings.Cut(types.ExprString(d.Recv.List[0].Type), "[")
	return strings.TrimPrefix(receiver, "*") + "." + d.Name.Name
}

// repeatBound matches a limit within a regular expression, such as {1,64}.
var repeatBound = regexp.MustCompile(`\{\d+,?\d*\}`)

// numbersIn returns the values of the constant expressions in a function or a table. So 2*time.Minute is one number, and
// giving it a name changes nothing.
func numbersIn(code ast.Node, info *types.Info) (numbers []string) {
	ast.Inspect(code, func(node ast.Node) bool {
		expr, _ := node.(ast.Expr)
		found := info.Types[expr]
		switch {
		case found.Value == nil:
			return true
		case found.Value.Kind() == constant.String:
			numbers = append(numbers, repeatBound.FindAllString(constant.StringVal(found.Value), -1)...)
		case isNumber(found.Value) && mayBeThreshold(expr, found.Type):
			numbers = append(numbers, found.Value.ExactString())
		}
		return false
	})
	return numbers
}

func isNumber(value constant.Value) bool {
	return value != nil && (value.Kind() == constant.Int || value.Kind() == constant.Float)
}

// mayBeThreshold leaves out what changes without a change of behaviour: the 0 and 1 of every loop and test for emptiness,
// the values of enumerations, and the highest level.
func mayBeThreshold(expr ast.Expr, kind types.Type) bool {
	_, isDefinedType := types.Unalias(kind).(*types.Named)
	_, isLiteral := expr.(*ast.BasicLit)
	isEnumValue := isDefinedType && !isLiteral && kind.String() != "time.Duration"
	text := types.ExprString(expr)
	isTrivial := text == "0" || text == "1" || text == "-1"
	return !isEnumValue && !isTrivial && !highestLevel.MatchString(text)
}

var highestLevel = regexp.MustCompile(`^Max$|\blevel\.Max\b|\bMaxLevel\b`)
