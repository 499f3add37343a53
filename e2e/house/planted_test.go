package house

import (
	"debug/elf"
	"debug/gosym"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// frozenSwitches lists the fields of each Faults type. They are exported, so none can be removed. Do not add any: plant
// new bugs with `go test -overlay`.
var frozenSwitches = map[string][]string{
	"fsm": {
		"SkipRequestIDs", "IgnoreFence", "StartUnaccounted", "EndOnSilence", "UnknownIsNoOp", "StepsShareDevices",
		"PlaceUnusable", "DrainWithoutLimit", "AcceptAccounted", "ResumeTorn", "GiveKept", "IgnoreQuotas", "ChargeTwice",
		"IgnoreReservations", "KeepFailedOutputs", "PreemptInVain", "KeepPlacedElements", "IgnoreThrottle",
		"IgnoreDependencies", "ResumeEarly",
	},
	"fsm/replica":   {"ReadThroughVerifyLeader"},
	"rpc/server":    {"AnswerBelowSeen", "GrantUncommitted"},
	"sched/control": {"GrantWithoutCommit", "StartUnprepared", "PlaceTwice"},
}

// switchesOf returns the switches that a package may read: an internal package has those of its parent.
func switchesOf(pkg string) []string {
	parent, _, _ := strings.Cut(pkg, "/internal/")
	return frozenSwitches[parent]
}

// sourceFile is a parsed file of the product, which excludes tests and e2e.
type sourceFile struct {
	pkg, name string
	diskPath  string
	positions *token.FileSet
	syntax    *ast.File
}

func (f sourceFile) line(at token.Pos) int { return f.positions.Position(at).Line }

// filesWithSwitches parses the files that may declare or read a switch.
func filesWithSwitches(t *testing.T) []sourceFile {
	t.Helper()
	var files []sourceFile
	for path, p := range packages(t) {
		if within(path, []string{"e2e", "proto"}) {
			continue
		}
		for _, name := range p.GoFiles {
			file := sourceFile{pkg: path, name: name, diskPath: filepath.Join(p.Dir, name), positions: token.NewFileSet()}
			text, err := os.ReadFile(file.diskPath)
			if err != nil {
				t.Fatal(err)
			}
			declares := strings.Contains(string(text), "Faults struct")
			imports := strings.Contains(string(text), module+"fsm/planted")
			if switchesOf(path) == nil && !declares && !imports {
				continue
			}
			if file.syntax, err = parser.ParseFile(file.positions, name, text, parser.SkipObjectResolution); err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
	}
	return files
}

func TestTheSetOfPlantedBugSwitchesIsFrozen(t *testing.T) {
	declared := map[string][]string{}
	for _, file := range filesWithSwitches(t) {
		for node := range ast.Preorder(file.syntax) {
			spec, ok := node.(*ast.TypeSpec)
			if !ok || spec.Name.Name != "Faults" {
				continue
			}
			for _, field := range spec.Type.(*ast.StructType).Fields.List {
				for _, name := range field.Names {
					declared[file.pkg] = append(declared[file.pkg], name.Name)
				}
			}
		}
	}
	if !maps.EqualFunc(declared, frozenSwitches, slices.Equal) {
		t.Errorf("the switches changed; plant new bugs with `go test -overlay`\n got %v\nwant %v", declared, frozenSwitches)
	}
}

// isActiveCall reports whether a node is planted.Active(...).
func isActiveCall(node ast.Node) bool {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return false
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	receiver, ok := function.X.(*ast.Ident)
	return ok && receiver.Name == "planted" && function.Sel.Name == "Active"
}

func (f sourceFile) isSwitch(node ast.Node) bool {
	selector, ok := node.(*ast.SelectorExpr)
	return ok && slices.Contains(switchesOf(f.pkg), selector.Sel.Name)
}

func TestSwitchesAreReadOnlyThroughPlantedActive(t *testing.T) {
	for _, file := range filesWithSwitches(t) {
		ast.Inspect(file.syntax, func(node ast.Node) bool {
			if isActiveCall(node) {
				if !file.isSwitch(node.(*ast.CallExpr).Args[0]) {
					t.Errorf("%s:%d: planted.Active takes only the frozen switches", file.diskPath, file.line(node.Pos()))
				}
				return false
			}
			if file.isSwitch(node) {
				t.Errorf("%s:%d: wrap the switch in planted.Active", file.diskPath, file.line(node.Pos()))
			}
			return true
		})
	}
}

// needsSwitch reports whether a condition can be true only while a switch is active.
func needsSwitch(condition ast.Expr) bool {
	if and, ok := condition.(*ast.BinaryExpr); ok && and.Op == token.LAND {
		return needsSwitch(and.X) || needsSwitch(and.Y)
	}
	return isActiveCall(condition)
}

// plantedLines returns the first line of each statement that runs only while a switch is active.
func (f sourceFile) plantedLines() []int {
	var lines []int
	for node := range ast.Preorder(f.syntax) {
		if branch, ok := node.(*ast.IfStmt); ok && needsSwitch(branch.Cond) {
			for _, statement := range branch.Body.List {
				lines = append(lines, f.line(statement.Pos()))
			}
		}
	}
	return lines
}

// readLineTable reads the table of functions and source lines that every Go program keeps, even a stripped one.
func readLineTable(t *testing.T, program string) *gosym.Table {
	t.Helper()
	binary, err := elf.Open(program)
	if err != nil {
		t.Fatalf("run `make build` first: %v", err)
	}
	defer binary.Close()
	data, err := binary.Section(".gopclntab").Data()
	if err != nil {
		t.Fatal(err)
	}
	table, err := gosym.NewTable(nil, gosym.NewLineTable(data, binary.Section(".text").Addr))
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func modifiedAfter(t *testing.T, path, other string) bool {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	otherInfo, err := os.Stat(other)
	if err != nil {
		t.Fatal(err)
	}
	return info.ModTime().After(otherInfo.ModTime())
}

// TestBuiltProgramsLackThePlantedBugs inspects the output of `make build`: no program calls planted.Active, and no
// machine instruction comes from a line inside a planted branch.
func TestBuiltProgramsLackThePlantedBugs(t *testing.T) {
	files := filesWithSwitches(t)
	for _, name := range []string{"muster-controller", "muster"} {
		program := filepath.Join(root(t), "bin", name)
		table := readLineTable(t, program)
		if table.LookupFunc(module+"fsm/planted.Active") != nil {
			t.Errorf("bin/%s evaluates the switches; `make build` must set the build tag release", name)
		}
		checked := 0
		for _, file := range files {
			tablePath := module + file.pkg + "/" + file.name // the form that -trimpath gives
			if table.Files[tablePath] == nil {
				continue
			}
			for _, line := range file.plantedLines() {
				if modifiedAfter(t, file.diskPath, program) {
					t.Fatalf("%s is newer than bin/%s: run `make build` first", file.diskPath, name)
				}
				checked++
				if _, function, err := table.LineToPC(tablePath, line); err == nil {
					t.Errorf("bin/%s has code of the planted branch at %s:%d, in %s", name, tablePath, line, function.Name)
				}
			}
		}
		t.Logf("bin/%s: checked %d planted statements", name, checked)
		if checked == 0 {
			t.Errorf("bin/%s contains none of the files with planted branches, so nothing was checked", name)
		}
	}
}
