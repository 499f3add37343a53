package architecture

import (
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Without cgo, os/user and the files in /etc know nothing of LDAP or SSSD users.
func TestOnlyPackageNSSLooksUpUsersAndGroups(t *testing.T) {
	lookup := regexp.MustCompile("^[\"`](os/user|/etc/(passwd|group|nsswitch.conf)|(/usr)?(/bin/)?(getent|whoami)|(/usr)?/bin/id)[\"`]$")
	for path, p := range packages(t) {
		if within(path, []string{"ops/host/nss", "e2e"}) {
			continue
		}
		for _, file := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			var s scanner.Scanner
			s.Init(token.NewFileSet().AddFile(file, -1, len(text)), text, nil, 0)
			for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
				if kind == token.STRING && lookup.MatchString(literal) {
					t.Errorf("%s/%s uses %s; look users and groups up with ops/host/nss", path, file, literal)
				}
			}
		}
	}
}
