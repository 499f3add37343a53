package daemonconfig

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"unicode/utf16"
)

type values struct {
	Name, Mode  string
	Count       int
	PrivateTmp  bool
	Gres        Repeated
	Controllers CommaList
}

// load parses a command line and a file, which is named a.yaml.
func load(t *testing.T, text string, args ...string) (values, *Options, error) {
	t.Helper()
	var v values
	flags := flag.NewFlagSet("daemon", flag.ContinueOnError)
	flags.StringVar(&v.Name, "name", "", "`name` of the host")
	flags.StringVar(&v.Mode, "mode", "auto", "on, off\nor auto")
	flags.IntVar(&v.Count, "count", 0, "`number` of things")
	flags.BoolVar(&v.PrivateTmp, "private-tmp", false, "private /tmp")
	flags.Var(&v.Gres, "gres", "a resource")
	flags.Var(&v.Controllers, "controllers", "addresses")
	flags.Bool("version", false, "print the version")
	options := Attach(flags, "version")
	path := filepath.Join(t.TempDir(), "a.yaml")
	if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), flags.Parse(append(args, "--config", path))); err != nil {
		t.Fatal(err)
	}
	err := options.Load()
	return v, options, err
}

func asUTF16(text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		encoded = append(encoded, byte(unit), byte(unit>>8))
	}
	return string(encoded)
}

func TestOrdinaryVariationsOfAFileMeanTheSame(t *testing.T) {
	const plain = "name: 007\nmode: on\ncount: 3\nprivate-tmp: true\ngres: ['a=1,2', b=2]\ncontrollers: [c1:1, c2:2]\n"
	want := values{"007", "on", 3, true, Repeated{"a=1,2", "b=2"}, CommaList{"c1:1", "c2:2"}}
	for name, text := range map[string]string{
		"plain":            plain,
		"BOM and CRLF":     "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
		"UTF-16":           asUTF16(plain),
		"no final newline": strings.TrimSpace(plain),
		"document markers": "---\n" + plain + "---\n",
		"blanks":           strings.ReplaceAll(strings.ReplaceAll(plain, ": ", ":\t"), "\n", "  # why\n\n"),
		"spelling":         strings.NewReplacer("private-tmp: true", "Private_Tmp: Yes", "count", "--count").Replace(plain),
		"commas":           strings.Replace(plain, "[c1:1, c2:2]", "c1:1, c2:2", 1),
		"block list":       strings.Replace(plain, "[c1:1, c2:2]", "\n  - c1:1\n  - c2:2", 1),
		"JSON":             `{"name": "007", "mode": "on", "count": 3, "private-tmp": true, "gres": ["a=1,2", "b=2"], "controllers": "c1:1,c2:2"}`,
	} {
		if got, _, err := load(t, text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestFlagsOverrideTheFile(t *testing.T) {
	got, _, err := load(t, "name: a\ncount: 2\nprivate-tmp: true\ngres: [x]\n", "--name=b", "--private-tmp=false", "--gres=y")
	if want := (values{Name: "b", Mode: "auto", Count: 2, Gres: Repeated{"y"}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestMistakesNameFileLineAndRemedy(t *testing.T) {
	for text, want := range map[string]string{
		"name: a\ncuont: 1":           `a.yaml:2: unknown option "cuont": did you mean count?`,
		"elephant: 1":                 "a.yaml:1: unknown option \"elephant\": `daemon --help`",
		"\n\ncount: many":             `a.yaml:3: invalid count "many" (parse error); expected: number of things`,
		"private-tmp: maybe":          `a.yaml:1: invalid private-tmp "maybe": use true or false`,
		"name: a\nname: b":            "a.yaml:2: name is also set in line 1",
		"name: [a, b]":                "a.yaml:1: name takes one value",
		"name:\n  first: a":           "a.yaml:1: name takes a value or a list",
		"version: true":               "a.yaml:1: version is accepted only on the command line",
		"name=a":                      "a.yaml:1: this is not an option: write one",
		"name: a\ncount=1\nmode: on":  "a.yaml:2: ",
		"name: a\n count: 1":          "a.yaml:2: ",
		"name: a\n---\ncount: 1":      "a.yaml:3: a second YAML document",
		"name: caf\xe9\ncount: 1\n\n": "save the file as UTF-8",
	} {
		if _, _, err := load(t, text); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestTheDaemonsOwnErrorsGetTheirLine(t *testing.T) {
	_, options, _ := load(t, "\nmode: odd\ncount: 1", "--count=-1")
	for message, want := range map[string]string{
		"--mode is odd":       `a\.yaml:2: --mode is odd$`,
		"--name is required":  `a\.yaml: --name is required$`,
		"--count is negative": `^--count is negative$`,
	} {
		if got := options.Locate(errors.New(message)); !regexp.MustCompile(want).MatchString(got.Error()) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestPrintedFileReadsBackAlsoWithEveryOptionUncommented(t *testing.T) {
	for _, name := range []string{"n1", "null", "a: b # c", "[::]:1", "it's \"é\"\n\\", "~", "a:"} {
		want, options, _ := load(t, "", "--name", name, "--gres", "a,b", "--gres", "c")
		var printed strings.Builder
		if err := options.Print(&printed, "header"); err != nil {
			t.Fatal(err)
		}
		commented := regexp.MustCompile(`(?m)^#(\w)`)
		if count := len(commented.FindAllString(printed.String(), -1)); count != 4 {
			t.Errorf("%d options are comments:\n%s", count, &printed)
		}
		for _, text := range []string{printed.String(), commented.ReplaceAllString(printed.String(), "$1")} {
			if got, _, err := load(t, text); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("got %+v, %v from:\n%s", got, err, text)
			}
		}
	}
}
