//! The positions of the elements of a keyed list: doubles, so that an insertion or a move writes one leaf.

use crate::docs::list_diff::common_elements;
use crate::docs::value::Value;
use serde_json::Number;

/// Positions are at least this far apart, relative to their size. A double could tell much closer ones apart.
const LEAST_STEP: f64 = 1e-12;

/// Where elements have to make room, they get up to this much between them.
const AMPLE_STEP: f64 = 1e-3;

/// No list is that long, and steps of one still count beside it.
const LARGEST: f64 = 1e11;

pub(in crate::docs) fn encode(position: f64) -> Value {
    Number::from_f64(position).map_or(Value::Null, Value::Number)
}

pub(in crate::docs) fn decode(value: &Value) -> Option<f64> {
    if let Value::Number(number) = value { number.as_f64().filter(|position| position.abs() < LARGEST) } else { None }
}

/// Positions for elements in their wanted order, given the path and the present position of each. As few as possible get
/// a new one.
pub(in crate::docs) fn assign(wanted: &[(&str, Option<f64>)]) -> Vec<f64> {
    let placed: Vec<usize> = (0..wanted.len()).filter(|place| wanted[*place].1.is_some()).collect();
    let mut present_order = placed.clone();
    let position = |place: usize| wanted[place].1.unwrap_or_default();
    present_order.sort_by(|&a, &b| position(a).total_cmp(&position(b)).then_with(|| wanted[a].0.cmp(wanted[b].0)));
    let staying = common_elements(&present_order, &placed).into_iter().map(|(_, at)| placed[at]);

    let mut positions: Vec<f64> = Vec::with_capacity(wanted.len());
    // Doubles with each element that makes room, so that the next insertions there move none.
    let mut least_step = LEAST_STEP;
    for place in staying {
        let above = position(place);
        let count = place - positions.len();
        let step = positions.last().map_or(1.0, |below| (above - below) / (count + 1) as f64);
        if count == 0 && step >= 0.0 || step > (least_step * above.abs().max(1.0)).min(AMPLE_STEP) {
            positions.extend((1..=count).rev().map(|before| above - step * before as f64));
            positions.push(above);
            least_step = LEAST_STEP;
        } else {
            least_step *= 2.0;
        }
    }
    while positions.len() < wanted.len() {
        positions.push(positions.last().map_or(1.0, |last| last.floor() + 1.0));
    }
    positions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(present: &[Option<f64>]) -> Vec<f64> {
        let paths = Vec::from_iter((0..present.len()).map(|place| format!("{place:04}")));
        assign(&Vec::from_iter(paths.iter().map(String::as_str).zip(present.iter().copied())))
    }

    #[test]
    fn only_new_and_moved_elements_get_a_position() {
        assert_eq!(assigned(&[None, None]), [1.0, 2.0]);
        assert_eq!(assigned(&[None, Some(1.0), None, Some(2.0), None]), [0.0, 1.0, 1.5, 2.0, 3.0]);
        assert_eq!(assigned(&[Some(2.0), Some(3.0), Some(1.0), Some(4.0)]), [2.0, 3.0, 3.5, 4.0]);
        assert_eq!(assigned(&[Some(1.0), Some(1.0)]), [1.0, 1.0], "concurrent appends");
        assert_eq!(assigned(&[Some(1.0), None, Some(1.0), Some(4.0)]), [1.0, 2.0, 3.0, 4.0]);
    }

    #[test]
    fn insertions_at_one_place_keep_the_order_and_move_few_others() {
        for is_after_the_first in [true, false] {
            let mut positions = vec![1.0, 2.0];
            let mut moved = 0;
            for _ in 0..500 {
                let mut present = Vec::from_iter(positions.iter().copied().map(Some));
                present.insert(if is_after_the_first { 1 } else { positions.len() - 1 }, None);
                positions = assigned(&present);
                assert!(positions.is_sorted_by(|one, next| one < next));
                moved +=
                    present.iter().zip(&positions).filter(|(old, new)| old.is_some_and(|old| old != **new)).count();
            }
            assert!(moved < 500 * 10, "{moved}");
        }
    }
}
