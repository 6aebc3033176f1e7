package health

// staticInfo holds what does not change while the kernel runs.
type staticInfo struct {
	board        Board
	boot         Boot
	memoryCgroup Truth
	rtc          Truth
	supply       Value
	fstab        []fstabEntry
}

func (m *Monitor) readStatic() staticInfo {
	info := staticInfo{
		board:        readBoard(m.files),
		boot:         readBoot(m.files),
		memoryCgroup: readMemoryCgroup(m.files),
		fstab:        readFstab(m.files),
		rtc:          readRTC(m.files),
	}
	// Only a Pi 5 has this: the current that the supply offered by USB-C, USB-PD or PoE.
	if milliamperes, ok := m.files.readBigEndian32(chosenPower + "max_current"); ok && milliamperes > 0 && milliamperes < 100_000 {
		info.supply = Of(float64(milliamperes) / 1000)
	}
	return info
}

// A Pi 5 has a clock also without a battery. It then begins in 1970 at each power cut.
const (
	rtcVolts    = 1.5           // a battery has 2.5 V at least
	rtcEarliest = 1_577_836_800 // 2020
)

// readRTC reports whether the host has a real-time clock that keeps running without power.
func readRTC(f *fileReader) Truth {
	const clock = "/sys/class/rtc/rtc0"
	if !f.exists("/sys/class") {
		return Maybe
	}
	microvolts, hasVoltage := f.readValue(clock + "/battery_voltage").Get()
	unixTime, hasTime := f.readValue(clock + "/since_epoch").Get()
	lacksBattery := hasVoltage && microvolts < rtcVolts*1e6
	lostTime := hasTime && unixTime < rtcEarliest
	return TruthOf(f.exists(clock) && !lacksBattery && !lostTime)
}
