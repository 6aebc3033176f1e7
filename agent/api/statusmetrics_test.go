package api

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func problemSamples(t *testing.T, problems ...Problem) (lines []string) {
	t.Helper()
	var s Set
	s.AddProblems(problems)
	var b bytes.Buffer
	if errs := AppendMetrics(&b, s.Metrics()); len(errs) > 0 {
		t.Fatal(errs)
	}
	for line := range strings.Lines(b.String()) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

func TestProblemLabels(t *testing.T) {
	obstacle := Problem{Severity: Warning, Code: CodeObstacle, Values: Values{Node: "n2"}}
	got := strings.Join(problemSamples(t,
		Problem{Severity: Critical, Code: CodeMasterSilent, Case: CaseCountdown, Values: Values{Node: "n1", Other: "n2", Name: "7"}},
		Problem{Severity: Warning, Code: CodeConfig, Host: "n3", What: "password: secret"},
		Problem{Severity: Warning, Code: CodeAppCopy, Values: Values{Name: "ns.shop"}},
		Problem{Severity: Critical, Code: CodeWorkloadsDown, Values: Values{Node: "n2", Name: "shop, wiki"}},
		Problem{Severity: Warning, Code: CodeVolumeUnprotected, Values: Values{Name: "shop"}},
		obstacle, obstacle), "\n")
	want := `relevo_problem{code="master-silent",name="",node="n1",severity="critical"} 1
relevo_problem{code="config",name="",node="n3",severity="warning"} 1
relevo_problem{code="app-copy",name="shop",node="",severity="warning"} 1
relevo_problem{code="workloads-down",name="",node="n2",severity="critical"} 1
relevo_problem{code="volume-unprotected",name="",node="",severity="warning"} 1
relevo_problem{code="obstacle",name="",node="n2",severity="warning"} 2`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// TestEveryCodeAlerts has three members export a problem of each code and severity, and has Prometheus's own engine
// evaluate the shipped rules. Each must raise one alert.
func TestEveryCodeAlerts(t *testing.T) {
	tool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is not installed")
	}
	source, err := os.ReadFile("codes.go")
	codes := regexp.MustCompile(` Code += "([^"]+)"`).FindAllStringSubmatch(string(source), -1)
	if len(codes) < 90 {
		t.Fatalf("codes.go has %d codes: %v", len(codes), err)
	}
	type object = map[string]any
	var series, expected []object
	for severity, alert := range map[Severity]string{Critical: "RelevoCritical", Warning: "RelevoWarning"} {
		var alerts []object
		for _, match := range codes {
			code := match[1]
			sample := problemSamples(t, Problem{Severity: severity, Code: Code(code), Values: Values{Node: "n4"}})[0]
			name, value, _ := strings.Cut(sample, "} ")
			for _, member := range []string{"n1", "n2", "n3"} {
				series = append(series, object{"series": name + `,job="home",instance="` + member + `"}`, "values": value + "x5"})
			}
			alerts = append(alerts, object{
				"exp_labels":      object{"job": "home", "severity": severity, "code": code, "node": "n4"},
				"exp_annotations": object{"summary": code + " (n4)", "description": "`relevo status` says why, and what to do."},
			})
		}
		expected = append(expected, object{"alertname": alert, "eval_time": "5m", "exp_alerts": alerts})
	}
	rules, err := filepath.Abs("../../docs/alerts/relevo.rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	content, err := yaml.Marshal(object{
		"rule_files": []string{rules},
		"tests":      []object{{"interval": "1m", "input_series": series, "alert_rule_test": expected}},
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "codes.yml")
	if err := os.WriteFile(file, content, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), tool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%.4000s", err, out)
	}
}
