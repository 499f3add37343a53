//go:build integration

package scripts

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file writes a script down. Every wording runs the same programs, and handles their errors in the same way.

type wording string

const (
	asComposed   wording = ""
	renamed      wording = "renamed"
	inFunction   wording = "in a function"
	inSecondFile wording = "in a second file"
	fromPython   wording = "driven from Python"
	relayed      wording = "driven from Python, which relays the output"
)

var (
	otherNames = map[string]string{
		"model": "net", "pre": "base", "sft": "dpo",
		"low": "adam", "mid": "lion", "high": "sgd", "small": "actor", "large": "critic",
	}
	wordPattern  = regexp.MustCompile(`\w+`)
	stagesInLoop = []string{`for stage in pre sft; do run --name $stage --base "$previous"; previous=$stage; done`}
)

func (s *script) chooseWording() {
	wordings := []wording{renamed, inFunction, inSecondFile, fromPython, relayed}
	if len(s.soundTrainings) > 1 { // Names suggest how trainings relate.
		wordings = append(wordings, renamed)
	}
	s.wording = wordings[s.random.IntN(len(wordings))]
}

// listRenamed returns the value of $RENAMED, by which the program keeps its weights and its record under the original names.
func listRenamed() string {
	var pairs []string
	for name, other := range otherNames {
		pairs = append(pairs, other+"="+name)
	}
	return strings.Join(pairs, " ")
}

// files returns job.sh and the files that it calls. The options are in its header, so that a successor has them too.
func (s *script) files(w wording, options []string) map[string]string {
	files := map[string]string{}
	program, body := s.program, s.body
	switch w {
	case renamed:
		if s.has("stages") && !s.has("stage marker") {
			body = stagesInLoop
		}
	case inFunction:
		body = slices.Concat([]string{"main() {"}, body, []string{"}", "main"})
	case fromPython, relayed:
		program = "python3 -IS drive.py " + program
		if s.calls != nil && !s.continuesItself() && s.afterNotice == "" {
			stopsAtError := s.has("set -e") && !s.hasAny("trials may fail", "oversized trial")
			files["drive.py"], body = writeDriver(w, s.calls, stopsAtError), []string{"launch"}
		} else { // The shell decides what follows each training.
			files["drive.py"] = writeDriver(w, []string{""}, true)
		}
	}

	work := s.writeWork(program, body)
	switch w {
	case renamed:
		work = wordPattern.ReplaceAllStringFunc(work, func(word string) string { return cmp.Or(otherNames[word], word) })
	case inSecondFile:
		files["work.sh"], work = work, "bash work.sh\n"
	}
	header := "#!/bin/bash\n#SBATCH " + strings.Join(options, " ") + "\n"
	if s.service != "" {
		header += "#SBATCH hetjob\n#SBATCH " + s.service + "\n"
	}
	files["job.sh"] = header + "echo began >> record\nexport SUPERVISOR=$PPID\n" + work
	return files
}

func (s *script) writeWork(program string, body []string) string {
	return strings.Join(slices.Concat(
		s.prologue,
		[]string{
			"flags=(" + strings.Join(s.flags, " ") + ")",
			`launch() { ` + program + ` "${flags[@]}" "$@"` + s.pipe + "; }",
			"run() {", "code=0", `launch "$@" || code=$?`, s.afterNotice,
		},
		s.afterLaunch,
		[]string{"return $code", "}"},
		body,
		s.epilogue,
		[]string{"echo ended >> record", s.gate()},
	), "\n")
}

// writeDriver returns a Python program that runs its command line once with each of the calls.
func writeDriver(w wording, calls []string, stopsAtError bool) string {
	driver := fmt.Sprintf("import subprocess, sys\nfor call in [\"%s\"]:\n    command = sys.argv[1:] + call.split()\n", strings.Join(calls, `", "`))
	if w == relayed {
		driver += `    child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    for line in child.stdout:
        print(line, end="", flush=True)
    code = child.wait()
`
	} else {
		driver += "    code = subprocess.run(command).returncode\n"
	}
	if stopsAtError {
		driver += "    if code:\n        sys.exit(code if code > 0 else 128 - code)\n"
	}
	return driver
}
