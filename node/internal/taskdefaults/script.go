package taskdefaults

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/proto/textfmt"
)

var (
	// shellHeader matches a shell script up to its first command.
	shellHeader = regexp.MustCompile(`^#!\s*\S*/(?:env +(?:-S *)?)?(?:ba|da|k|z)?sh(?:[ \t].*)?\n(?:[ \t]*(?:#.*)?\n)*`)
	// plainBash reads $BASH_ENV by itself.
	plainBash = regexp.MustCompile(`^#!.*bash\n`)
)

// HookScript makes a batch script read the file that the defaults name as BASH_ENV. Other shells ignore that variable, and the
// profile of a login shell may replace it, as Lmod's does. The script keeps its line numbers and directives.
func HookScript(script []byte, defaults []string) []byte {
	file, _ := environ.Lookup(defaults, "BASH_ENV")
	header := shellHeader.Find(script)
	// Only muster start's file is known to suit every shell.
	if !strings.HasSuffix(file, "/muster-hook.sh") || header == nil || plainBash.Match(script) {
		return script
	}
	quoted := textfmt.ShellQuote(file)
	hook, body := []byte("[ ! -r "+quoted+" ] || . "+quoted+"; "), script[len(header):]
	isAlsoPython := bytes.IndexAny(body, `'"`) == 0 && !bytes.HasPrefix(body, []byte(`"$`)) // '''exec' python "$0"
	if isAlsoPython || bytes.HasPrefix(body, hook) {
		return script
	}
	return slices.Concat(header, hook, body)
}
