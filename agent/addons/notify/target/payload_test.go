package target

import (
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestChatTextHasNoMarkup(t *testing.T) {
	for _, name := range []string{"**a**", "__a__", "a__b__c", "*a*", "~~a~~", "~a~", "||a||", "```a", "`a"} {
		if got := chatText(api.Notification{Message: "the service " + name}, 100); strings.ContainsAny(got, "*_~|`") {
			t.Errorf("%q", got)
		}
	}
	const advice = "raise lease_ttl, or type `ls ~/_a*`"
	if got := chatText(api.Notification{Title: "_a_", Message: advice}, 100); got != "＿a_\n\n"+advice {
		t.Errorf("%q", got)
	}
}

func TestGotify3GetsAPriority(t *testing.T) {
	target, err := Parse("https://push.example.org/message?token=gtfya.example", false)
	if body, _ := target.payload(api.Notification{}).(map[string]any); err != nil || body["priority"] == nil {
		t.Errorf("%v, %v", target, err)
	}
}

func TestTitleIsShownOnce(t *testing.T) {
	n := api.Notification{Title: "[c] b is down", Message: "[c] b is down\nDo: wait"}
	for _, kind := range []Kind{Ntfy, Telegram, Discord, Slack, Gotify, Pushover} {
		if text := fmt.Sprint(Target{Kind: kind}.payload(n)); strings.Count(text, n.Title) != 1 || !strings.Contains(text, "Do: wait") {
			t.Errorf("%s gets %s", kind, text)
		}
	}
}
