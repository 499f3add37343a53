package webhook

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/proto/dropped"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxChatRunes bounds the details of a message. Slack refuses a section of over 3,000 characters, and an emoji may
// count as two. A refused message would be retried for ever.
const maxChatRunes = 1400

// chatMessage is understood by the incoming webhooks of two products. Slack shows Blocks, whose plain text it never
// interprets. Mattermost ignores them and shows Text as Markdown, where a code span has neither mentions nor links.
type chatMessage struct {
	Text        string      `json:"text"`
	Blocks      []chatBlock `json:"blocks"`
	UnfurlLinks bool        `json:"unfurl_links"`
	UnfurlMedia bool        `json:"unfurl_media"`
}

type chatBlock struct {
	Type string   `json:"type"`
	Text chatText `json:"text"`
}

type chatText struct {
	Type  string `json:"type"`
	Text  string `json:"text"`
	Emoji bool   `json:"emoji"`
}

func encodeChat(event *apiv1.WebhookEvent) ([]byte, error) {
	headline, facts := describeEvent(event)
	facts = slices.DeleteFunc(facts, func(fact string) bool { return fact == "" })
	details := strings.Map(replaceMarkup, strings.Join(facts, "; "))
	if runes := []rune(details); len(runes) > maxChatRunes {
		details = string(runes[:maxChatRunes]) + "…"
	}
	return json.Marshal(chatMessage{
		Text:   headline + ": `" + details + "`",
		Blocks: []chatBlock{{Type: "section", Text: chatText{Type: "plain_text", Text: headline + ": " + details}}},
	})
}

// describeEvent keeps all text that a user can choose out of the headline.
func describeEvent(event *apiv1.WebhookEvent) (headline string, facts []string) {
	words := strings.NewReplacer("job.", "", "node.", "", ".", " ", "_", " ").Replace(event.Type)
	switch data := event.Data; {
	case data.Job != nil:
		return fmt.Sprintf("Job %d %s", data.Job.Id, describeJobEvent(event, words)), listJobFacts(event)
	case data.Attention != nil:
		facts = []string{data.Attention.Message}
		for _, node := range data.Attention.Examples {
			facts = append(facts, strings.TrimSuffix(node.Name+": "+node.Message, ": "))
		}
		return "The cluster needs attention", facts
	case data.Node != nil:
		return "Node " + words, []string{data.Node.Name, data.Node.Message}
	case data.Dropped > 0:
		return "Muster " + words, []string{fmt.Sprintf("%d events were dropped", data.Dropped), dropped.Describe(data.DroppedEvents)}
	default:
		return "Muster " + words, []string{"cluster " + data.ClusterId}
	}
}

// describeJobEvent returns what follows the job's id in a headline. words are those of the event's type.
func describeJobEvent(event *apiv1.WebhookEvent, words string) string {
	job := event.Data.Job
	isPlanned := slices.Contains([]string{"preemption", "time_limit", "requeued"}, job.FailureClass)
	switch {
	case event.Type == "job.restarted" && job.Interruptions.GetCount() > 1 && !isPlanned:
		return "keeps being interrupted"
	case event.Type == "job.restarted": // The event comes at the end of an attempt, also if the job is then held.
		return "was interrupted"
	case event.Type == "job.recovered":
		return "has recovered"
	}
	return words
}

// listJobFacts cuts the name and the cause short, and puts the nodes last, so that none displaces the remedy in the message.
func listJobFacts(event *apiv1.WebhookEvent) []string {
	job := event.Data.Job
	state := job.State
	if job.GetExitCode() != 0 {
		state += fmt.Sprintf(" with exit code %d", job.GetExitCode())
	}
	cause := strings.ReplaceAll(job.FailureClass, "_", " ")
	if !strings.Contains(job.Message, job.CauseMessage) {
		cause += fmt.Sprintf(": %.400s", job.CauseMessage)
	}
	owned := fmt.Sprintf("%.100s of %s", job.Name, job.User)
	return []string{owned, state, cause, job.Message, sumUpInterruptions(event), job.CheckpointPath, job.NodeList}
}

// sumUpInterruptions says how long a recovery took, and counts the restarts of a crash loop.
func sumUpInterruptions(event *apiv1.WebhookEvent) string {
	series := event.Data.Job.Interruptions
	isOver := series.GetRecoverTime() != nil && event.Type != "job.recovered"
	if series == nil || isOver {
		return ""
	}
	sinceFirst := func(t *timestamppb.Timestamp) time.Duration {
		return t.AsTime().Sub(series.FirstTime.AsTime()).Round(time.Second)
	}
	switch {
	case series.Count > 1:
		return fmt.Sprintf("%d restarts in %s", series.Count, sinceFirst(series.LastTime))
	case event.Type == "job.recovered":
		return fmt.Sprintf("interrupted %s ago", sinceFirst(event.Timestamp))
	}
	return ""
}

// replaceMarkup replaces what could end a code span. Both products expand <!channel> and <URL|text> even inside one,
// and they have no escape in common, so angle brackets become similar characters.
func replaceMarkup(r rune) rune {
	switch {
	case r == '`':
		return '\''
	case r == '<':
		return '‹'
	case r == '>':
		return '›'
	case !unicode.IsPrint(r):
		return ' '
	}
	return r
}

// HideCredential returns the URL as lists show it. Whoever knows the path of a chat's webhook can post there.
func HideCredential(settings *apiv1.Webhook) string {
	scheme, rest, _ := strings.Cut(settings.Url, "://")
	if end := strings.IndexAny(rest, "/?#"); settings.Chat && end >= 0 {
		return scheme + "://" + rest[:end] + "/..."
	}
	return settings.Url
}
