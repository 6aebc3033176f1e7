package api

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// MetricType is the type of a metric family.
type MetricType string

// The types of metric families.
const (
	Gauge   MetricType = "gauge"
	Counter MetricType = "counter" // only grows; its name ends in _total
)

// Metric is a family of samples with one name. Names follow the conventions of Prometheus:
// relevo_ in front, base units, _total for counters.
type Metric struct {
	Name    string
	Help    string
	Type    MetricType
	Samples []Sample
}

// Sample is one value. An unknown value has no sample.
type Sample struct {
	Labels []Label
	Value  float64
}

// Label distinguishes the samples of one family.
type Label struct{ Name, Value string }

// AppendMetrics writes families in the Prometheus text format 0.0.4, sorted by name. It leaves out an undeclared family,
// and a second family or sample of the same name, for which Prometheus would refuse the scrape. It returns an error for each.
func AppendMetrics(b *bytes.Buffer, families []Metric) (errs []error) {
	sorted := slices.SortedStableFunc(slices.Values(families), func(x, y Metric) int { return cmp.Compare(x.Name, y.Name) })
	for i, f := range sorted {
		switch {
		case f.Help == "":
			errs = append(errs, fmt.Errorf("metric %s: is not declared", f.Name))
		case i > 0 && f.Name == sorted[i-1].Name:
			errs = append(errs, fmt.Errorf("metric %s: is defined twice", f.Name))
		case len(f.Samples) > 0:
			family, duplicates := f.family()
			errs = append(errs, duplicates...)
			if _, err := expfmt.MetricFamilyToText(b, family); err != nil {
				errs = append(errs, fmt.Errorf("metric %s: %w", f.Name, err))
			}
		}
	}
	return errs
}

// family converts a family for package expfmt, and returns an error for each sample that it leaves out as a duplicate.
func (f Metric) family() (family *dto.MetricFamily, duplicates []error) {
	family = &dto.MetricFamily{Name: &f.Name, Help: &f.Help, Type: dto.MetricType_GAUGE.Enum()}
	if f.Type == Counter {
		family.Type = dto.MetricType_COUNTER.Enum()
	}
	seen := map[string]bool{}
	for _, s := range f.Samples {
		// expfmt takes the value of the family's type.
		sample := &dto.Metric{Gauge: &dto.Gauge{Value: &s.Value}, Counter: &dto.Counter{Value: &s.Value}}
		key := ""
		for _, l := range slices.SortedFunc(slices.Values(s.Labels), func(x, y Label) int { return cmp.Compare(x.Name, y.Name) }) {
			l.Value = strings.ToValidUTF8(l.Value, "\uFFFD")
			sample.Label = append(sample.Label, &dto.LabelPair{Name: &l.Name, Value: &l.Value})
			key += fmt.Sprintf(" %s=%q", l.Name, l.Value)
		}
		if seen[key] {
			duplicates = append(duplicates, fmt.Errorf("metric %s: the sample%s exists twice", f.Name, key))
			continue
		}
		seen[key] = true
		family.Metric = append(family.Metric, sample)
	}
	return family, duplicates
}
