package slurmlinks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/ops/deploy/slurmnames"
	"github.com/muster-hpc/muster/ops/host/fspath"
)

// Program is the file that the links point to, except srun's.
const Program = "muster-slurm"

// srunProgram is where srun's link points. Program would hand srun over to it, which costs a second program start for each step.
const srunProgram = "muster-srun"

// Names are the commands of Program.
var Names = slurmnames.List()

// ErrOccupied means that other files have the commands' names.
var ErrOccupied = errors.New("other programs have these names")

// Find returns the directory with the links that belong to the programs in binDir, or "" if there is none. It prefers a directory
// that has nothing else: that of a build, then that of an installation.
func Find(binDir string) string {
	built := filepath.Join(binDir, "slurm")
	if info, err := os.Stat(built); err == nil && info.IsDir() {
		return built
	}
	for _, dir := range []string{filepath.Join(binDir, "../lib/muster/slurm"), binDir} {
		if isOurs(filepath.Join(dir, "srun")) {
			return dir
		}
	}
	return ""
}

// Create makes the links in dir point to the Program in binDir. Unless replace is set, it changes nothing and returns ErrOccupied
// if a name is taken by another file.
func Create(dir, binDir string, replace bool) error {
	for _, program := range []string{Program, srunProgram} {
		if _, err := os.Stat(filepath.Join(binDir, program)); err != nil {
			return fmt.Errorf("install %s beside muster first: %w", program, err)
		}
	}
	if occupied := findOccupied(dir); len(occupied) > 0 && !replace {
		return fmt.Errorf("%w in %s: %s", ErrOccupied, dir, strings.Join(occupied, ", "))
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, name := range Names {
		target := Program
		if name == "srun" {
			target = srunProgram
		}
		if !fspath.IsSame(dir, binDir) { // otherwise the link stays valid when the directory moves, as from DESTDIR
			target = filepath.Join(binDir, target)
		}
		if err := replaceLink(filepath.Join(dir, name), target); err != nil {
			return err
		}
	}
	return nil
}

// Remove removes the links in dir and leaves other files alone.
func Remove(dir string) error {
	for _, name := range Names {
		path := filepath.Join(dir, name)
		if !isOurs(path) {
			continue
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

func findOccupied(dir string) []string {
	var occupied []string
	for _, name := range Names {
		path := filepath.Join(dir, name)
		if _, err := os.Lstat(path); err == nil && !isOurs(path) {
			occupied = append(occupied, name)
		}
	}
	return occupied
}

// isOurs reports whether path is a link to a Program, even one that no longer exists.
func isOurs(path string) bool {
	target, err := os.Readlink(path)
	return err == nil && (filepath.Base(target) == Program || filepath.Base(target) == srunProgram)
}

// replaceLink is atomic, because running jobs call the commands.
func replaceLink(path, target string) error {
	if current, err := os.Readlink(path); err == nil && current == target {
		return nil
	}
	temporary := path + ".muster-new"
	if err := os.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(target, temporary); err != nil {
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	return nil
}
