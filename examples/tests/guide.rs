//! Checks that the guide shows only code that other tests run. The chapter on entities is a doctest instead.

const FIRST_JOB: &str = include_str!("../../docs/guide/first-job.md");
const JOBS: &str = include_str!("../../docs/guide/jobs.md");
const SERVICE: &str = include_str!("../../docs/guide/service.md");
const CUSTOMERS: &str = include_str!("../../docs/guide/customers.md");
const DEPLOYING: &str = include_str!("../../docs/guide/deploying.md");
const MANIFEST: &str = include_str!("../../packaging/embedded/store.yaml");

/// Returns the code blocks of `page` that are in `language`.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    blocks.filter(|(tag, _)| tag.starts_with(language)).map(|(_, code)| code).collect()
}

/// Returns a source file without its header, which has the module's documentation and lint settings.
fn without_header(source: &str) -> String {
    let is_header =
        |line: &&str| line.starts_with("//!") || line.starts_with("#![") || *line == "\n";
    source.split_inclusive('\n').skip_while(is_header).collect()
}

#[test]
fn each_job_is_a_tested_program_of_at_most_25_lines() {
    let programs = [
        include_str!("../jobs/singleton.rs"),
        include_str!("../jobs/tasks_from.rs"),
        include_str!("../jobs/cron.rs"),
    ]
    .map(without_header);

    assert_eq!([blocks(FIRST_JOB, "rust"), blocks(JOBS, "rust")].concat(), programs);
    assert!(programs.iter().all(|program| program.lines().count() <= 25));
}

#[test]
fn first_job_has_the_tested_urls_of_the_readme() {
    let members = blocks(FIRST_JOB, "sh").pop().expect("the commands of three members");

    assert!(blocks(include_str!("../../README.md"), "sh").contains(&members), "{members}");
}

#[test]
fn service_shows_every_file_of_the_shop() {
    let (order, _) = include_str!("../shop/order.rs").split_once("\n#[cfg(test)]").expect("a test");
    let (_, test) = include_str!("../shop/order.rs").split_at(order.len() + 1);
    let files = [
        include_str!("../shop/main.rs"),
        include_str!("../shop/jobs.rs"),
        order,
        include_str!("../shop/routes.rs"),
        test,
    ];

    assert_eq!(blocks(SERVICE, "rust"), files.map(without_header));
    assert_eq!(blocks(SERVICE, "sql"), [include_str!("../shop/migration.sql")]);
}

#[test]
fn chapter_on_customers_shows_its_whole_example() {
    assert_eq!(
        blocks(CUSTOMERS, "rust").join("\n"),
        without_header(include_str!("../customers.rs"))
    );
}

#[test]
fn installed_command_has_the_feature_of_pogo_schema() {
    for page in [include_str!("../../README.md"), SERVICE] {
        let install = page.lines().find(|line| line.contains("cargo install")).expect("a command");
        assert!(install.contains("pogo-cli --features postgres"), "{install}");
    }
}

#[test]
fn deploying_shows_lines_of_the_tested_manifest() {
    let excerpt = blocks(DEPLOYING, "yaml").pop().expect("a manifest");
    let manifest = MANIFEST.replace("tenants", "shop");
    let mut manifest = manifest.lines();

    for line in excerpt.lines() {
        assert!(manifest.any(|tested| tested == line), "missing or out of order: {line}");
    }
}

#[test]
fn deploying_replaces_only_text_that_the_manifest_has() {
    let (_, rest) = DEPLOYING.split_once("sed \"").expect("a sed command");
    let (script, _) = rest.split_once('"').expect("the end of its script");
    let mut manifest = MANIFEST.to_owned();

    for substitution in script.split("; ") {
        let parts: Vec<_> = substitution.split('|').collect();
        assert!(manifest.contains(parts[1]), "{substitution}");
        manifest = manifest.replace(parts[1], parts[2]);
    }

    let (_, url) =
        blocks(DEPLOYING, "text")[0].trim().split_once("db.example.com").expect("a host");
    assert!(manifest.contains(&format!("\"postgres://shop@$DB_HOST{url}\"")), "{manifest}");
}
