package manual

import "strings"

// repository is the root of the source tree, seen from this package.
const repository = "../../.."

// line is a line of a Markdown file, numbered from 1.
type line struct {
	number int
	text   string
}

// fence is a fenced code block.
type fence struct {
	number   int // of the opening line
	language string
	body     []line
	comments []string // the one-line HTML comments directly above, without their markers
}

// splitMarkdown separates a document's fenced code blocks from its other lines.
func splitMarkdown(document string) (prose []line, fences []fence) {
	var open *fence
	var comments []string
	for i, text := range strings.Split(document, "\n") {
		trimmed := strings.TrimSpace(text)
		language, isMarker := strings.CutPrefix(trimmed, "```")
		switch {
		case open != nil && trimmed == "```":
			fences = append(fences, *open)
			open = nil
		case open != nil:
			open.body = append(open.body, line{i + 1, text})
		case isMarker:
			open = &fence{number: i + 1, language: language, comments: comments}
			comments = nil
		case strings.HasPrefix(trimmed, "<!--") && strings.HasSuffix(trimmed, "-->"):
			comment := strings.TrimSuffix(strings.TrimPrefix(trimmed, "<!--"), "-->")
			comments = append(comments, strings.TrimSpace(comment))
		default:
			prose = append(prose, line{i + 1, text})
			comments = nil
		}
	}
	if open != nil { // As in CommonMark, the end of the document closes a block.
		fences = append(fences, *open)
	}
	return prose, fences
}
