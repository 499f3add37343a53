package manual

import (
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeSpan     = regexp.MustCompile("`[^`]*`")
	linkTarget   = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)|^\[[^\]]+\]:\s+(\S+)`)
	heading      = regexp.MustCompile(`^#{1,6} +(.*)`)
	headingLink  = regexp.MustCompile(`\]\([^)]*\)`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	pageInSource = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
)

func TestLinksResolve(t *testing.T) {
	for _, problem := range findBrokenLinks(t, os.DirFS(repository)) {
		t.Error(problem)
	}
}

func TestPagesNamedInGoSourcesExist(t *testing.T) {
	for _, problem := range findMissingPages(t, os.DirFS(repository)) {
		t.Error(problem)
	}
}

// readFiles calls visit for each file with the extension, except in hidden directories.
func readFiles(t *testing.T, tree fs.FS, extension string, visit func(name, contents string)) {
	t.Helper()
	must(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isHidden := name != "." && strings.HasPrefix(entry.Name(), ".")
		if entry.IsDir() && isHidden {
			return fs.SkipDir
		}
		if entry.IsDir() || path.Ext(name) != extension {
			return nil
		}
		contents, err := fs.ReadFile(tree, name)
		if err == nil {
			visit(name, string(contents))
		}
		return err
	}))
}

func findBrokenLinks(t *testing.T, tree fs.FS) []string {
	var problems []string
	readFiles(t, tree, ".md", func(name, contents string) {
		prose, _ := splitMarkdown(contents)
		for _, l := range prose {
			for _, match := range linkTarget.FindAllStringSubmatch(codeSpan.ReplaceAllString(l.text, ""), -1) {
				target := match[1] + match[2]
				if err := resolveLink(tree, name, target); err != nil {
					problems = append(problems, fmt.Sprintf("%s:%d: link to %s: %v", name, l.number, target, err))
				}
			}
		}
	})
	return problems
}

// resolveLink checks a relative link in the file from. It accepts links to other hosts unchecked.
func resolveLink(tree fs.FS, from, target string) error {
	link, err := url.Parse(target)
	if err != nil || link.IsAbs() {
		return err
	}
	name := from
	if link.Path != "" {
		name = path.Join(path.Dir(from), link.Path)
	}
	if _, err := fs.Stat(tree, name); err != nil {
		return fmt.Errorf("%s does not exist", name)
	}
	if link.Fragment == "" || path.Ext(name) != ".md" {
		return nil
	}
	contents, err := fs.ReadFile(tree, name)
	if err != nil {
		return err
	}
	if !slices.Contains(listAnchors(string(contents)), link.Fragment) {
		return fmt.Errorf("%s has no such heading", name)
	}
	return nil
}

// listAnchors returns the anchors that GitHub generates for a document's headings.
func listAnchors(document string) []string {
	var anchors []string
	seen := map[string]int{}
	prose, _ := splitMarkdown(document)
	for _, l := range prose {
		match := heading.FindStringSubmatch(l.text)
		if match == nil {
			continue
		}
		title := headingLink.ReplaceAllString(strings.TrimSpace(match[1]), "")
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
		if repeats := seen[anchor]; repeats > 0 {
			anchors = append(anchors, fmt.Sprintf("%s-%d", anchor, repeats))
		} else {
			anchors = append(anchors, anchor)
		}
		seen[anchor]++
	}
	return anchors
}

func findMissingPages(t *testing.T, tree fs.FS) []string {
	var problems []string
	readFiles(t, tree, ".go", func(name, contents string) {
		for i, text := range strings.Split(contents, "\n") {
			for _, page := range pageInSource.FindAllString(text, -1) {
				if _, err := fs.Stat(tree, page); err != nil {
					problems = append(problems, fmt.Sprintf("%s:%d: %s does not exist", name, i+1, page))
				}
			}
		}
	})
	return problems
}

func TestBrokenReferencesAreFound(t *testing.T) {
	const docs = "docs/" // Split off, so that this file names no missing page.
	tree := fstest.MapFS{
		docs + "a.md": {Data: []byte("# Use `srun`, twice\n## Same\n## Same\n```\n# Comment\n[x](in-code.md)\n```\n[up](../README.md)")},
		"README.md": {Data: []byte("[a](" + docs + "a.md#use-srun-twice) [b](" + docs + "a.md#same-1) `[c](code)` [d](https://example.org)\n" +
			"[e](gone.md) [f](" + docs + "a.md#comment)\n[g]: #nowhere")},
		"main.go": {Data: []byte("// See " + docs + "a.md\n// and " + docs + "b.md.")},
	}
	got := append(findBrokenLinks(t, tree), findMissingPages(t, tree)...)
	want := []string{
		"README.md:2: link to gone.md: gone.md does not exist",
		"README.md:2: link to " + docs + "a.md#comment: " + docs + "a.md has no such heading",
		"README.md:3: link to #nowhere: README.md has no such heading",
		"main.go:2: " + docs + "b.md does not exist",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%swant\n%s", indent(got), indent(want))
	}
}
