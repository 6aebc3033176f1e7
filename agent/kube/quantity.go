package kube

import (
	"math"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Quantity returns an amount such as 1.5Gi or 129e6, rounded up. It returns 0 for one that is invalid or negative.
func Quantity(text string) int64 { return scaledQuantity(text, 0) }

// MilliQuantity is [Quantity] in thousandths, the unit of processor time.
func MilliQuantity(text string) int64 { return scaledQuantity(text, resource.Milli) }

func scaledQuantity(text string, scale resource.Scale) int64 {
	if _, exponent, _ := strings.Cut(strings.ToLower(text), "e"); len(exponent) > len("-99") {
		return 0 // the library would compute all digits of 1e-999999999
	}
	amount, err := resource.ParseQuantity(text)
	switch {
	case err != nil || amount.Sign() <= 0:
		return 0
	case amount.AsApproximateFloat64() >= math.MaxInt64*math.Pow10(int(scale)): // ScaledValue would overflow
		return math.MaxInt64
	}
	return amount.ScaledValue(scale)
}
