package config

import (
	"strings"
	"testing"
	"time"
)

func TestWindow(t *testing.T) {
	saturday := time.Date(2026, 3, 28, 23, 30, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"Sun 03:00-05:00":            "Sun 03:00-05:00, next Sun 29 03:00",
		"sunday  3:00 – 5:00":        "Sun 03:00-05:00, next Sun 29 03:00",
		"SAT 23:00-01:00":            "Sat 23:00-01:00, next Sat 28 23:00",
		"Sat 22:00-23:30":            "Sat 22:00-23:30, next Sat 04 22:00",
		"Fri-Mon, Wed 22:00-24:00":   "Sun,Mon,Wed,Fri,Sat 22:00-00:00, next Sat 28 22:00",
		"02:00-04:00":                "Sun,Mon,Tue,Wed,Thu,Fri,Sat 02:00-04:00, next Sun 29 02:00",
		"Dom 03:00-05:00":            `has "dom", which is no day`,
		"Sun 03:00":                  "without a beginning and another end",
		"Sun 3-5":                    `has "3"`,
		"Sun 03:00-05:00 Mon 1:00-2": `has "mon"`,
	} {
		w, err := parseWindow(text)
		begin, _ := w.Next(saturday)
		if got := w.String() + ", next " + begin.Format("Mon 02 15:04"); err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %s, %v; want %s", text, got, err, want)
		}
	}
}

func FuzzWindow(f *testing.F) {
	f.Add("Fri-Mon, Wed 22:00-24:00")
	f.Fuzz(func(t *testing.T, text string) {
		if w, err := parseWindow(text); err == nil {
			if again, err := parseWindow(w.String()); again != w {
				t.Errorf("%q is written as %q, which is read as %q (%v)", text, w, again, err)
			}
		}
	})
}
