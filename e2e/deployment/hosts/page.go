package hosts

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/muster-hpc/muster/e2e/interfaces/manual"
)

// Page says how to follow a page of the operator's guide.
//
// The blocks, comments and wildcards are those of package manual. A prompt names the host: "c1# " is root on c1,
// "alice@login1$ " an ordinary user, and "$ " the same as before (at first, root on the site's first host). Each user on each
// host keeps shell variables from command to command. Commands and output show /etc/muster, /var/lib/muster, /var/log/muster and
// /run/muster for the host's directories, and output shows 10.0.0.N for the address of the Nth host.
// In a command, "muster1.ROLE...." stands for the last token of that role that was printed.
type Page struct {
	// Path is relative to the repository.
	Path string
	// Sections are the headings whose blocks run, in this order; empty for the whole page.
	Sections []string
	// Replace has pairs of a text that the page shows and the text that stands for it in the test.
	Replace []string
	// Before is called before each command, as the page shows it, and before each retry; it may be nil.
	Before func(host *Host, command string)
}

// RunPage follows a whole page, or the given sections, and fails the test at the first difference.
func (s *Site) RunPage(path string, sections ...string) {
	s.t.Helper()
	s.Follow(Page{Path: path, Sections: sections})
}

// Follow is RunPage with all options.
func (s *Site) Follow(page Page) {
	s.t.Helper()
	must(s.t, manual.Follow(terminal{s, page}, page.Path, page.Sections...))
}

var (
	printedToken = regexp.MustCompile(`muster1\.(node|login|controller)\.[\w-]+`)
	shownToken   = regexp.MustCompile(`muster1\.(node|login|controller)\.[\w-]*\.\.\.`)
	hostPath     = regexp.MustCompile(`(^|[\s='"<>:])(/(?:etc|var/lib|var/log|run)/muster\b)`)
)

func (s *Site) rememberTokens(output string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, match := range printedToken.FindAllStringSubmatch(output, -1) {
		s.tokens[match[1]] = match[0]
	}
}

// Token returns the last join token of a role (node, login or controller) that a command printed.
func (s *Site) Token(role string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tokens[role]
}

// terminal is a manual.Terminal.
type terminal struct {
	site *Site
	page Page
}

// sessionScript carries variables over in a file. PATH is left to the host, whose programs may change.
const sessionScript = `exec 2>&1; test -f '%[1]s' && . '%[1]s'; trap 'export -p | grep -v "^declare -x PATH=" > "%[1]s"' EXIT; set -a
%[2]s`

func (t terminal) Run(step manual.Step) (output string, status int) {
	t.site.t.Helper()
	if step.Host == "" && len(t.site.hosts) > 0 {
		step.Host = t.site.hosts[0].Name
	}
	host := t.site.Host(cmp.Or(step.Host, "c1"))
	if t.page.Before != nil {
		t.page.Before(host, step.Text)
	}
	line := hostPath.ReplaceAllString(step.Text, "${1}"+host.Layout.Root+"${2}")
	line = shownToken.ReplaceAllStringFunc(line, func(shown string) string { return t.site.Token(strings.Split(shown, ".")[1]) })
	line = strings.NewReplacer(t.page.Replace...).Replace(line)
	variables := filepath.Join(host.scratchDir(), "variables-"+step.User)
	outcome := host.RunAs(step.User, fmt.Sprintf(sessionScript, variables, line))
	return t.toShown(outcome.Stdout + outcome.Stderr), outcome.Code
}

func (t terminal) toShown(output string) string {
	var pairs []string
	for i := 0; i+1 < len(t.page.Replace); i += 2 {
		pairs = append(pairs, t.page.Replace[i+1], t.page.Replace[i])
	}
	for _, host := range t.site.hosts {
		pairs = append(pairs, host.Layout.Root+"/", "/")
	}
	pairs = append(pairs, t.site.subnet, namespaceSubnet)
	return strings.NewReplacer(pairs...).Replace(output)
}

func (t terminal) WriteFile(name, contents string) {
	t.site.t.Helper()
	path := filepath.Join(t.site.Shared, name)
	must(t.site.t, os.WriteFile(path, []byte(strings.NewReplacer(t.page.Replace...).Replace(contents)), 0o755))
	must(t.site.t, os.Chmod(path, 0o755))
}
