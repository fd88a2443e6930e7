//! Tests the dashboard against a mock server with 100 members and 100,000 children.

use std::{
    fmt::Write as _,
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::LazyLock,
    thread,
};

use serde_json::json;

use super::chromium::Page;

const MEMBERS: usize = 100;
const CHILDREN: usize = 100_000;

/// The snapshot, ordered by child id and split into messages as a real agent would split it.
static ALL: LazyLock<String> = LazyLock::new(|| {
    let member = |number: usize| {
        json!({"id": {"name": format!("m{number}"), "incarnation": 1, "boot": format!("{number:032x}")},
            "status": "active", "cordoned": false, "weight": 1, "labels": {}, "kinds": ["idle"], "version": "1",
            "is_me": number == 0})
    };
    let members: Vec<_> = (0..MEMBERS).map(member).collect();
    let names: Vec<_> = (0..MEMBERS).map(|number| format!("m{number}")).collect();
    let rows = |from: usize, to: usize| {
        let row = |number| format!("[\"job/{number:05}\",0,{},2]", number % MEMBERS);
        let rows: Vec<_> = (from..to).map(row).collect();
        format!("\"children\":[{}],\"to_come\":{}", rows.join(","), CHILDREN - to)
    };
    let head = json!({"at": "2026-01-01T00:00:00.000Z", "acts": true, "healthy": true, "trouble": null,
        "members": members, "kinds": ["idle"], "names": names});
    let head = head.to_string();
    let mut all =
        format!("data: {{\"all\":{},{}}}}}\n\n", head.strip_suffix('}').unwrap(), rows(0, 1_000));
    for from in (1_000..CHILDREN).step_by(25_000) {
        let to = CHILDREN.min(from + 25_000);
        write!(all, "data: {{\"more\":{{{}}}}}\n\n", rows(from, to)).unwrap();
    }
    all
});

/// Returns an update in which one member's children have moved to the others.
fn some() -> String {
    let rows: Vec<_> = (0..CHILDREN)
        .step_by(MEMBERS)
        .map(|number| {
            json!([format!("job/{number:05}"), 0, 1 + number / MEMBERS % (MEMBERS - 1), 2, 0])
        })
        .collect();
    json!({"some": {"at": "2026-01-01T00:00:01.000Z", "children": rows, "left": [["m0", "failed"]]}}).to_string()
}

fn serve(mut stream: TcpStream) {
    let mut request = String::new();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    reader.read_line(&mut request).unwrap();
    let mut line = String::new();
    while reader.read_line(&mut line).unwrap() > 2 {
        line.clear();
    }
    let path = request.split(' ').nth(1).unwrap();
    let path = path.split('?').next().unwrap();
    let head = |kind: &str| {
        format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nConnection: close\r\n\r\n")
    };
    if path == "/v1/live" {
        stream.write_all((head("text/event-stream") + &*ALL).as_bytes()).unwrap();
        // Wait until the test requests `/go` from the page.
        GO.wait();
        stream.write_all(format!("data: {}\n\n", some()).as_bytes()).unwrap();
        END.wait();
        return;
    }
    if path == "/go" {
        GO.wait();
    }
    let name = if path == "/" { "index.html" } else { path.trim_start_matches("/assets/") };
    let assets = Path::new(env!("CARGO_MANIFEST_DIR")).join("../pogo-http/assets");
    let kind = match name.rsplit_once('.') {
        Some((_, "js")) => "text/javascript",
        Some((_, "css")) => "text/css",
        _ => "text/html",
    };
    let text = fs::read(assets.join(name)).unwrap_or_default();
    // The browser may have closed the connection.
    drop(stream.write_all(&[head(kind).as_bytes(), &text].concat()));
}

static GO: std::sync::Barrier = std::sync::Barrier::new(2);
static END: std::sync::Barrier = std::sync::Barrier::new(2);

#[test]
fn hundred_thousand_children_are_shown_searched_and_kept_up_to_date() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(thread::spawn(|| serve(stream)));
        }
    });
    LazyLock::force(&ALL);
    let mut page = Page::open(&format!("http://{address}/"), 1280);
    // Use an observer, because polling would slow down the page being measured.
    let mut marked = |name: &str| {
        page.value(&format!(
            "new Promise(tell => new PerformanceObserver(marks => {{
                const mark = marks.getEntriesByName('{name}')[0];
                if (mark) tell(Math.round(mark.startTime));
            }}).observe({{type: 'mark', buffered: true}}))"
        ))
    };
    let first = marked("pogo-first-content");
    let whole = marked("pogo-whole");
    let rows =
        page.value("document.querySelectorAll('[data-id]:not([hidden])').length").as_u64().unwrap();
    assert!(rows < 500, "only visible rows should be rendered: {rows}");
    page.fill("[data-test=search]", "job/99999");
    page.wait("document.querySelectorAll('[data-id]:not([hidden])').length === 1");
    page.fill("[data-test=search]", "");
    page.value("fetch('/go').then(() => true)");
    let update = page.wait("document.documentElement.dataset.updateMs");
    page.screenshot("crowd");
    println!(
        "100 members, 100,000 children: first content after {first} ms, all after {whole} ms, an update of 1,000 in {update} ms"
    );
    END.wait();
}
