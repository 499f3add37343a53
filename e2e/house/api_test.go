package house

import (
	"flag"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite "+apiFile)

// apiFile has a line for each importable package, and below it an indented line for each exported name with its fields and methods.
// The names of generated packages are left to the protos.
const apiFile = "testdata/api.txt"

// supportedPackages are those that the README offers to other programs, beside the generated ones.
var supportedPackages = []string{"rpc/client"}

const privateNotice = "It is not meant for other programs."

func isGenerated(path string) bool { return within(path, []string{"proto/muster"}) }

func importablePackages(t *testing.T) map[string]pkg {
	all := packages(t)
	maps.DeleteFunc(all, func(path string, p pkg) bool {
		return p.Name == "main" || len(p.GoFiles) == 0 || slices.Contains(strings.Split(path, "/"), "internal")
	})
	return all
}

// compiledImporter reads the compiler's export data, which also shows what is exported through an alias or an embedded type.
func compiledImporter(t *testing.T, paths []string) types.Importer {
	list := exec.Command("go", "list", "-export", "-f", "{{.ImportPath}} {{.Export}}")
	for _, path := range paths {
		list.Args = append(list.Args, module+path)
	}
	list.Dir, list.Stderr = root(t), os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list -export: %v", err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
}

func exportedMembers(object types.Object) []string {
	if _, isType := object.(*types.TypeName); !isType {
		return nil
	}
	receiver := object.Type()
	if !types.IsInterface(receiver) {
		receiver = types.NewPointer(receiver)
	}
	var names []string
	for method := range types.NewMethodSet(receiver).Methods() {
		names = append(names, method.Obj().Name())
	}
	if fields, isStruct := object.Type().Underlying().(*types.Struct); isStruct {
		for field := range fields.Fields() {
			names = append(names, field.Name())
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !ast.IsExported(name) })
}

// describeAPI returns the text of apiFile.
func describeAPI(t *testing.T) string {
	paths := slices.Sorted(maps.Keys(importablePackages(t)))
	compiled := compiledImporter(t, paths)
	var text strings.Builder
	for _, path := range paths {
		text.WriteString(path + "\n")
		if isGenerated(path) {
			continue
		}
		p, err := compiled.Import(module + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				text.WriteString("\t" + strings.Join(append([]string{name}, exportedMembers(object)...), " ") + "\n")
			}
		}
	}
	return text.String()
}

// qualifiedNames returns the entries of an API's text, such as fsm, fsm.Machine and fsm.Machine.Apply.
func qualifiedNames(text string) map[string]bool {
	names := map[string]bool{}
	var path string
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if !strings.HasPrefix(line, "\t") {
			path = words[0]
			names[path] = true
			continue
		}
		names[path+"."+words[0]] = true
		for _, member := range words[1:] {
			names[path+"."+words[0]+"."+member] = true
		}
	}
	return names
}

func TestThePublicAPIIsTheListedOne(t *testing.T) {
	actual := describeAPI(t)
	if *update {
		if err := os.WriteFile(apiFile, []byte(actual), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(apiFile)
	if err != nil {
		t.Fatal(err)
	}
	listed, exported := qualifiedNames(string(text)), qualifiedNames(actual)
	for _, name := range slices.Sorted(maps.Keys(exported)) {
		if !listed[name] {
			t.Errorf("%s is new and would be kept for ever. Put it under internal/, or list it with `go test ./e2e/house -run PublicAPI -update`", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if !exported[name] {
			t.Errorf("%s is listed in %s but gone; a released name must stay", name, apiFile)
		}
	}
}

func TestPackagesThatAreNotForOtherProgramsSaySo(t *testing.T) {
	listed, err := os.ReadFile(apiFile)
	if err != nil {
		t.Fatal(err)
	}
	for path, p := range importablePackages(t) {
		hasNames := strings.Contains("\n"+string(listed), "\n"+path+"\n\t")
		if !hasNames || slices.Contains(supportedPackages, path) {
			continue
		}
		hasNotice := slices.ContainsFunc(p.GoFiles, func(name string) bool {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
			return err == nil && strings.Contains(file.Doc.Text(), privateNotice)
		})
		if !hasNotice {
			t.Errorf("the package comment of %s lacks %q", path, privateNotice)
		}
	}
}
