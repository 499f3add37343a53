package privacy

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// hiddenID stands for the id of a hidden job in a message. In a numeric field 0 does.
const hiddenID = "(private)"

// These patterns say which numbers in a message are not job ids. A wording that they lack loses a number, but reveals nothing.
var (
	// label matches the two words before such a number.
	label = regexp.MustCompile(`(^(limit|instead) of|^the restore|^are held|^at most|^more than| (above|action|allows|attempt|code|component|counts|` +
		`[cg]pu|has|have|incarnation|index|lists|maximum|needs?|node|placement|process|rank|signal|spans|status|task|threshold|uid|xid))$`)
	// unit matches the two words after it.
	unit = regexp.MustCompile(`^((block|byte|core|[cg]pu(-hour)?|event|job|minute|node|nvlink|restart|task|time|unit)s?|switch(es)?|(failed )?launches|` +
		`each|free|mib|more|per|s|spare|uncorrected|whole|°c|of (\d+|them)|\S*\d\S* gpus?|` +
		`(is|are) (down|drained|free|kept|not|powered|powering|reserved|short|starting|up|waiting))( |$)`)
	// compound matches a word whose digits belong to a name, a path, a host list, an option, an amount, a time, an address or a dependency.
	compound = regexp.MustCompile(`^([a-z_/][\w./-]*([\[,][\w.,\[\]-]+)?|(--|gpu:|after)\S+|\d[\d.]*[a-zµ%][\w.]*|\d+-\d\d-\d\d|\S+:\d\d[:.]\d+|` +
		`\d+(\.\d+){3}(:\d+)?)$`)
)

// number includes the index or the step that may follow a job id.
var number = regexp.MustCompile(`(\d+)([_.+]\d+)*`)

// Text takes the ids of hidden jobs out of a message such as "waits behind job 17". Every number that was ever a job's id counts
// as one, unless the words around it show that it is something else.
func (v *Viewer) Text(text string) string { return v.textAbout(0, text) }

// textAbout is Text for a message about a visible job, which need not be in the state.
func (v *Viewer) textAbout(visible uint32, text string) string {
	if v == nil || !strings.ContainsAny(text, "123456789") {
		return text
	}
	words := strings.Split(text, " ")
	shown := slices.Clone(words)
	wordAt := func(i int) string {
		if i < 0 || i >= len(words) {
			return ""
		}
		return strings.ToLower(strings.TrimRight(strings.TrimLeft(words[i], "(\"'`"), ".,;:)\"'`"))
	}
	for i, word := range words {
		if !strings.ContainsAny(word, "123456789") {
			continue
		}
		followsJob := i > 0 && strings.HasSuffix(strings.TrimSuffix(words[i-1], "s"), "job")
		if !followsJob && isNoJobID(wordAt(i-2)+" "+wordAt(i-1), wordAt(i), wordAt(i+1)+" "+wordAt(i+2)) {
			continue
		}
		shown[i] = number.ReplaceAllStringFunc(word, func(match string) string {
			digits := number.FindStringSubmatch(match)[1]
			id, err := strconv.ParseUint(digits, 10, 32)
			isID := err == nil && digits[0] != '0' && (followsJob || uint32(id) < v.view.NextJobID())
			if isID && uint32(id) != visible && v.hidesID(uint32(id)) {
				return hiddenID + match[len(digits):]
			}
			return match
		})
	}
	return strings.Join(shown, " ")
}

func isNoJobID(before, word, after string) bool {
	return !strings.Contains(word, "job") && (unit.MatchString(after) || label.MatchString(before) || compound.MatchString(word))
}
