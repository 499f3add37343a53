package credentials

import (
	"net"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
)

// netrcEntry is one "machine HOST login USER password PASSWORD".
type netrcEntry struct {
	machine, login, password string
}

// otherNames lists the hosts under which enroot's users keep a registry's login. enroot looks the login up by the token server's name.
var otherNames = map[string][]string{
	name.DefaultRegistry: {"docker.io", "registry-1.docker.io", "auth.docker.io"},
	"nvcr.io":            {"authn.nvidia.com"},
}

// selectEntry prefers an entry with the registry's port to one without. The first of equal entries wins.
func selectEntry(entries []netrcEntry, registry, user string) (netrcEntry, bool) {
	machines := append([]string{registry}, otherNames[registry]...)
	if host, _, err := net.SplitHostPort(registry); err == nil {
		machines = append(machines, host)
	}
	for _, machine := range machines {
		for _, entry := range entries {
			isUser := user == "" || entry.login == user
			if isUser && entry.password != "" && strings.EqualFold(entry.machine, machine) {
				return entry, true
			}
		}
	}
	return netrcEntry{}, false
}

// parseNetrc never selects the "default" entry, whose password would go to any registry that a script names.
func parseNetrc(text string) []netrcEntry {
	var entries []netrcEntry
	var entry netrcEntry
	keyword := ""
	for line := range strings.Lines(text) {
		for rest := strings.TrimSpace(line); rest != ""; {
			if keyword == "" && rest[0] == '#' {
				break
			}
			if keyword == "password" && rest[0] == '$' {
				entry.password, keyword = rest, ""
				break
			}
			var word string
			word, rest = cutWord(rest)
			switch keyword {
			case "":
				if word == "machine" || word == "default" {
					entries = append(entries, entry)
					entry = netrcEntry{}
				}
				if word != "default" {
					keyword = word
				}
				continue
			case "machine":
				entry.machine = word
			case "login":
				entry.login = word
			case "password":
				entry.password = word
			}
			keyword = ""
		}
	}
	return append(entries, entry)
}

// cutWord cuts the first word from a text that begins with one. A word in double quotes may contain spaces and backslash escapes.
func cutWord(text string) (word, rest string) {
	if text[0] != '"' {
		end := strings.IndexAny(text+" ", " \t")
		return text[:end], strings.TrimSpace(text[end:])
	}
	var quoted strings.Builder
	for i := 1; i < len(text); i++ {
		if text[i] == '"' {
			return quoted.String(), strings.TrimSpace(text[i+1:])
		}
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		quoted.WriteByte(text[i])
	}
	return quoted.String(), ""
}
