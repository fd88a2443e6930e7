use pogo::Status;
use ratatui::{
    Terminal,
    backend::TestBackend,
    crossterm::event::{KeyCode, KeyEvent},
};
use serde_json::{Value, json};

use super::{polls::Update, view::View};

fn child(id: &str, status: &Value) -> Value {
    json!({"event": "child", "id": id, "kind": "idle", "member": "m", "endpoint": null, "status": status,
        "token": null, "restarts": 0, "generation": 1, "labels": {}})
}

fn drawn(view: &mut View) -> String {
    drawn_in(view, 100, 20)
}

fn drawn_in(view: &mut View, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| view.draw(frame)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn unhealthy_child_sorts_first_with_its_reason() {
    let mut view = View::default();
    let mut unhealthy = child("z/1", &json!({"state": "running"}));
    unhealthy["unhealthy"] = json!("disk full");
    view.take(&child("a/1", &json!({"state": "running"})).to_string());
    view.take(&unhealthy.to_string());
    let text = drawn(&mut view);
    assert!(text.find("unhealthy: disk full").unwrap() < text.find("a/1").unwrap(), "{text}");
    assert!(text.contains("problems: 1"), "{text}");
}

#[test]
fn failing_children_sort_first_and_typing_filters_rows() {
    let mut view = View::default();
    let member = json!({"id": {"name": "m", "incarnation": 1, "boot": format!("{:032x}", 1)}, "status": "active",
        "cordoned": false, "weight": 1, "labels": {}, "kinds": [], "version": "1", "is_me": true});
    view.take(&json!({"event": "snapshot", "members": [member], "children": []}).to_string());
    view.take(&child("a/1", &json!({"state": "running"})).to_string());
    view.take(&child("z/1", &json!({"state": "backoff", "last": "no route"})).to_string());
    let text = drawn(&mut view);
    assert!(text.find("z/1").unwrap() < text.find("a/1").unwrap(), "{text}");
    assert!(text.contains("children: 2 of 2") && text.contains("members: 1"), "{text}");
    for c in "a/".chars() {
        assert!(!view.press(KeyEvent::from(KeyCode::Char(c))));
    }
    let text = drawn(&mut view);
    assert!(text.contains("children: 1 of 2") && !text.contains("z/1"), "{text}");
    view.take(&json!({"event": "child-gone", "id": "a/1"}).to_string());
    view.press(KeyEvent::from(KeyCode::Esc));
    assert!(drawn(&mut view).contains("children: 1 of 1"));
    assert!(view.press(KeyEvent::from(KeyCode::Char('q'))));
}

fn idle(id: &str) -> Value {
    child(id, &json!(Status::Idle))
}

/// Returns a summary of the kind `idle`. Handler `h0` has the least traffic, and is the only one that fails.
fn kinds(is_entity: bool, handlers: u32) -> Update {
    let handler = |n: u32| {
        json!({"handler": format!("h{n}"), "per_second": n + 1, "errors_per_second": if n == 0 { 0.001 } else { 0.0 },
            "rejections_per_second": 0.0, "p50_ms": 0.4, "p99_ms": 1200.0})
    };
    let kind = json!({"kind": "idle", "is_entity": is_entity, "running": 12, "idle": 49_988, "other": 0, "unhealthy": 0,
        "handlers": (0..handlers).map(handler).collect::<Vec<_>>(), "history": [],
        "busiest": [{"id": "idle/\u{202e}ada", "member": "m", "per_second": 9.0, "busy": 0.35}]});
    let summary = json!({"window_ms": 30_000, "unreported": ["m3"], "kinds": [kind]});
    Update::Kinds(Ok(serde_json::from_value(summary).unwrap()))
}

fn words(screen: &str) -> String {
    screen.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn kinds_come_first_with_their_handlers_and_busiest_entities() {
    let mut view = View::default();
    view.apply(kinds(true, 1));
    for (width, height) in [(80, 24), (120, 30)] {
        let text = words(&drawn_in(&mut view, width, height));
        assert!(text.find("kinds: 1").unwrap() < text.find("members: 0").unwrap(), "{text}");
        for expected in [
            "without the traffic of m3",
            "idle 12 49988 0 1.0 <0.1 0",
            "h0 1.0 <0.1 0 0.400ms 1.2s",
            "idle/\\u{202e}ada m 9.0 35%",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
    for size in 1..12 {
        drawn_in(&mut view, size, size);
    }
}

#[test]
fn small_screen_keeps_failing_and_busy_handlers_and_tab_reaches_the_others() {
    let mut view = View::default();
    view.apply(kinds(true, 40));
    let text = drawn_in(&mut view, 80, 24);
    assert!(text.contains("h0 ") && text.contains("h39") && !text.contains("h25"), "{text}");
    assert!(text.contains("more: press Tab"), "{text}");
    view.press(KeyCode::Tab.into());
    view.press(KeyCode::PageDown.into());
    assert!(drawn_in(&mut view, 80, 24).contains("h25"));
}

#[test]
fn idle_entities_are_listed_only_by_a_search() {
    let mut view = View::default();
    view.take(&idle("idle/early").to_string());
    view.apply(kinds(true, 1));
    view.take(&idle("idle/late").to_string());
    let mut lost = idle("idle/lost");
    lost["unhealthy"] = json!("cannot decode");
    view.take(&lost.to_string());
    let text = drawn(&mut view);
    assert!(text.contains("children: 1 without idle") && text.contains("idle/lost"), "{text}");
    assert_eq!(view.idle_query(), None);

    view.press(KeyCode::Char('/').into());
    assert!(view.idle_query().unwrap().ends_with("&search=%2F&kind=idle"));
    let found = serde_json::from_value(json!([idle("idle/late"), lost])).unwrap();
    view.apply(Update::Found(Ok(found)));
    let text = drawn(&mut view);
    assert!(text.contains("children: 2 found") && text.contains("idle/late"), "{text}");
    view.press(KeyCode::Esc.into());
    assert!(!drawn(&mut view).contains("idle/late"));
}

#[test]
fn cluster_without_entities_or_older_agent_lists_idle_children_and_no_kinds() {
    for summary in [None, Some(kinds(false, 0))] {
        let mut view = View::default();
        view.take(&idle("room/1").to_string());
        if let Some(summary) = summary {
            view.apply(summary);
        }
        view.press(KeyCode::Tab.into());
        let text = drawn(&mut view);
        assert!(text.contains("room/1") && !text.contains("kinds"), "{text}");
        view.press(KeyCode::Char('r').into());
        assert_eq!(view.idle_query(), None);
    }
}

#[test]
fn unchanged_responses_need_no_redraw() {
    let mut view = View::default();
    assert!(view.apply(kinds(true, 1)));
    view.take(&child("a/1", &json!({"state": "running"})).to_string());
    drawn(&mut view);
    assert!(!view.shows_relative_times());
    assert!(!view.apply(kinds(true, 1)));
    assert!(!view.apply(Update::Notes([].into())));
    assert!(!view.apply(Update::Found(Ok(Vec::new()))));
    assert!(view.apply(Update::Kinds(Err("timed out".to_owned()))));
    assert!(drawn(&mut view).contains("cannot update the kinds: timed out"));
    assert!(view.apply(kinds(true, 1)));
}

#[test]
fn shards_and_pollers_are_listed_only_on_request() {
    let member = json!({"id": {"name": "m", "incarnation": 1, "boot": format!("{:032x}", 1)}, "status": "active",
        "cordoned": false, "weight": 1, "labels": {}, "kinds": ["feed"], "version": "1", "is_me": true});
    let mut children = ["cart@shard/0", "cart@shard/1", "feed.list", "feed/1"].map(|id| {
        let mut child = child(id, &json!({"state": "running"}));
        child["kind"] = json!(id.split('/').next());
        child
    });
    children[1]["member"] = json!("n");
    children[1]["unhealthy"] = json!(r#""cart/ada": disk full"#);

    let screen = |shows_internal| {
        let mut view = View::new(shows_internal);
        view.take(
            &json!({"event": "snapshot", "members": [member], "children": children}).to_string(),
        );
        words(&drawn_in(&mut view, 140, 20))
    };

    let folded = screen(false);
    for expected in [
        "cart/* cart 2 members running (sharded: m 50%, n 50%)",
        "cart/ada cart n unhealthy: disk full",
        "m active 1 ",
        "problems: 1",
    ] {
        assert!(folded.contains(expected), "{expected}: {folded}");
    }
    assert!(!folded.contains("@shard") && !folded.contains("feed.list"), "{folded}");

    let all = screen(true);
    assert!(all.contains("cart@shard/1") && all.contains("feed.list"), "{all}");
}
