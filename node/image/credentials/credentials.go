package credentials

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

// Login is how to authenticate to one registry.
type Login struct {
	Authenticator authn.Authenticator
	// Source says where the login is kept, for messages. It is empty for anonymous access.
	Source string
}

// Find returns the login for a repository. If user is not empty, only that user's login counts.
func Find(ctx context.Context, repository name.Repository, user string) (Login, error) {
	file := EnrootFile()
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Login{}, imagespec.Failf(imagespec.CauseCredentials, "cannot read the credentials: %v", err)
	}
	if entry, ok := selectEntry(parseNetrc(string(text)), repository.RegistryStr(), user); ok {
		password, err := expandPassword(ctx, entry.password)
		if err != nil {
			return Login{}, imagespec.Failf(imagespec.CauseCredentials, "the password for %s in %s %v; check it in a shell on this node", repository.RegistryStr(), file, err)
		}
		return Login{Authenticator: &authn.Basic{Username: entry.login, Password: password}, Source: file}, nil
	}
	login, err := findDockerLogin(ctx, repository, user)
	if err == nil && user != "" && login.Source == "" {
		return Login{}, imagespec.Failf(imagespec.CauseCredentials, "there is no password for login %s; add \"machine %s login %s password PASSWORD\" to %s",
			user, repository.RegistryStr(), user, file)
	}
	return login, err
}

// EnrootFile returns the path of the user's netrc file for registries.
func EnrootFile() string {
	if dir := os.Getenv("ENROOT_CONFIG_PATH"); dir != "" {
		return filepath.Join(dir, ".credentials")
	}
	if dir := os.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "enroot", ".credentials")
	}
	return filepath.Join("/", os.Getenv("HOME"), ".config", "enroot", ".credentials")
}

func findDockerLogin(ctx context.Context, repository name.Repository, user string) (Login, error) {
	unreadable := imagespec.Failf(imagespec.CauseCredentials, "cannot read the login for %s from Docker's config.json; "+
		"check the file's syntax, and that this node has the credential helper that the file names", repository.RegistryStr())
	authenticator, err := authn.Resolve(ctx, authn.DefaultKeychain, repository)
	if err != nil {
		return Login{}, unreadable
	}
	config, err := authn.Authorization(ctx, authenticator)
	if err != nil {
		return Login{}, unreadable
	}
	isOtherUser := user != "" && config.Username != user
	if authenticator == authn.Anonymous || isOtherUser {
		return Login{Authenticator: authn.Anonymous}, nil
	}
	return Login{Authenticator: authenticator, Source: "Docker's config.json"}, nil
}

// expandPassword lets a shell expand a password that begins with "$", as enroot does: $TOKEN, or $(aws ecr get-login-password).
func expandPassword(ctx context.Context, password string) (string, error) {
	if !strings.HasPrefix(password, "$") {
		return password, nil
	}
	// The script goes to standard input, because every user can read a process's arguments.
	shell := exec.CommandContext(ctx, "/bin/sh")
	shell.Stdin = strings.NewReader("set -f; password=$(exec </dev/null; printf '%s ' " + password + "\n); printf %s \"$password\"\n")
	output, err := shell.Output()
	if err != nil {
		return "", errors.New("is not valid in a shell")
	}
	expanded := strings.TrimSpace(string(output))
	if expanded == "" {
		return "", errors.New("expands to nothing")
	}
	return expanded, nil
}
