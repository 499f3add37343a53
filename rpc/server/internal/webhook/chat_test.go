package webhook

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf16"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func chatOf(t *testing.T, eventType string, data *apiv1.WebhookEventData) (message chatMessage) {
	t.Helper()
	body, err := encodeChat(&apiv1.WebhookEvent{Type: eventType, Data: data})
	if err != nil || json.Unmarshal(body, &message) != nil {
		t.Fatalf("%v: %s", err, body)
	}
	return message
}

func TestUsersTextStaysInsideOneCodeSpan(t *testing.T) {
	for text, want := range map[string]string{
		"` @channel `":                 "' @channel '",
		"a\r\n\n# @all\u2028b\u202e":   "a   # @all b ",
		"<!here> <https://a.test|pay>": "‹!here› ‹https://a.test|pay›",
		"[a](https://a.test) *b* & é":  "[a](https://a.test) *b* & é",
	} {
		got := chatOf(t, "node.drained", &apiv1.WebhookEventData{Node: &apiv1.WebhookNode{Name: "n1", Message: text}})
		plain := chatText{Type: "plain_text", Text: "Node drained: n1; " + want}
		if got.Text != "Node drained: `n1; "+want+"`" || got.Blocks[0].Text != plain {
			t.Errorf("%q became %+v", text, got)
		}
	}
}

func TestALongChatMessageFitsSlackAndKeepsTheRemedy(t *testing.T) {
	long := strings.Repeat("🙂", 4000)
	job := &apiv1.WebhookJob{Id: 7, Name: long, Message: "run muster release 7", NodeList: long}
	text := chatOf(t, "job.needs_intervention", &apiv1.WebhookEventData{Job: job}).Blocks[0].Text.Text
	isComplete := strings.HasPrefix(text, "Job 7 needs intervention: ") && strings.Contains(text, job.Message)
	if len(utf16.Encode([]rune(text))) > 3000 || !isComplete {
		t.Error(text)
	}
}
