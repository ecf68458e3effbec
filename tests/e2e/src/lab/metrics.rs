//! Reads metrics.

/// The sum of the series of a metric whose labels contain this text, without their fractions.
/// `None` if there is none.
pub fn metric(page: &str, name: &str, label: &str) -> Option<u64> {
    let series = page.lines().filter_map(|line| line.strip_prefix(name));
    let series = series.filter(|rest| rest.starts_with([' ', '{']) && rest.contains(label));
    let values = series.filter_map(|rest| {
        rest.rsplit(' ')
            .next()?
            .split('.')
            .next()?
            .parse::<u64>()
            .ok()
    });
    values.reduce(|sum, value| sum + value)
}
