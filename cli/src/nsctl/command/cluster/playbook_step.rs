//! The hidden command `cluster playbook-step`, through which the playbook of `cluster apply` gets its plan and changes the members.
//!
//! `setup/execute/contract.rs` describes its input and its output.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;
use serde_json::json;

use crate::nsctl::failure::{Failure, failed, refused};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::setup::execute::contract::{PlanReport, PlanRequest, PlanResponse, Request};
use crate::nsctl::setup::execute::response::{left_undone, plan_response};
use crate::nsctl::setup::execute::{inventory, members};
use crate::nsctl::setup::observe::founder::has_outgrown_founder;
use crate::nsctl::setup::observe::lock::{check_not_locked, lock_holder};
use crate::nsctl::setup::observe::record::Record;
use crate::nsctl::setup::observe::survey::{Survey, cluster_exists};
use crate::nsctl::setup::observe::views::{AdminClient, Views};
use crate::nsctl::setup::plan::apply::ApplyPlan;
use crate::nsctl::setup::plan::consent::Question;
use crate::nsctl::setup::render::expected_files::digest;
use crate::nsctl::setup::render::update::{RenderOptions, RenderedCluster};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::host::Host;

/// A step of the playbook of `cluster apply`; standard input tells which
#[derive(Debug, Args)]
pub(crate) struct PlaybookStep {
    dir: PathBuf,
}

impl PlaybookStep {
    pub(crate) async fn run(&self) -> Result<Outcome, Failure> {
        let request = serde_json::from_reader(io::stdin().lock()).map_err(|error| {
            failed(
                format!("the playbook is not that of this nsctl: {error}"),
                "`nsctl cluster apply` writes it anew",
            )
        })?;
        // The playbook passes a temporary link. Resolve it, so that messages name the real directory.
        let root = self.dir.canonicalize()?;
        let response = match request {
            Request::Plan(request) => json!(make_plan(&root, &request).await?),
            Request::Members(request) => json!(members::change_members(&root, &request).await?),
            Request::Withdraw(request) => json!(members::withdraw(&root, &request).await?),
        };
        Ok(Outcome::done("", response))
    }
}

/// Goes through the five stages. It writes the cluster's directory only after all checks have passed and all questions have a yes.
async fn make_plan(root: &Path, request: &PlanRequest) -> Result<PlanResponse, Failure> {
    let options = RenderOptions {
        rejoin: request.rejoin,
        renew_certificates: request.renew_certificates,
    };
    check_inventory(root, options, request.is_dry)?;

    let views = AdminClient::new(root)?.ask_until_settled().await;
    let record = Record::read(root)?;
    let cluster = read_cluster(root, request, &views)?;
    let mut rendered = RenderedCluster::render(&cluster, options)?;
    if views.need_old_config() {
        rendered.keep_old_nsctl_toml();
    }
    let survey = Survey::new(
        &rendered,
        &request.results,
        &views,
        &record,
        request.has_program,
    )?;
    let plan = ApplyPlan::new(&rendered, &survey, options.rejoin)?;
    let mut response = plan_response(&plan);
    if request.is_dry {
        return Ok(response);
    }

    let mut questions = plan.questions();
    questions.retain(|question| !request.yes && !question.is_agreed(&request.agreed_keys));
    let report = PlanReport {
        questions,
        lines_digest: digest(response.lines.join("\n").as_bytes()),
        left_undone: left_undone(&survey),
    };
    if request.shown_digest.as_ref() == Some(&report.lines_digest) {
        response.lines.clear();
    }
    match &request.report_file {
        Some(file) => fs::write(file, json!(report).to_string())?,
        None => refuse_if_any(&report.questions, &response.lines)?,
    }
    if report.questions.is_empty() {
        rendered.write()?;
        if plan.has_work() {
            response.run = Some(record.append_run()?);
            response.holder = Some(lock_holder());
        }
    }
    Ok(response)
}

/// Fails if the hosts were inspected by an inventory that is older than the cluster's directory.
fn check_inventory(root: &Path, options: RenderOptions, is_dry: bool) -> Result<(), Failure> {
    // Render as `cluster apply` does for the inventory, which is before anything is known about the hosts.
    let mut cluster = ClusterDir::read(root)?;
    cluster.use_service_paths();
    let rendered = RenderedCluster::render(&cluster, options)?;
    // A dry run has a temporary inventory of its own.
    if is_dry {
        return Ok(());
    }
    inventory::check_up_to_date(&rendered)
}

/// Reads the cluster's directory, and adjusts it to what the hosts and the voters have reported. Fails while another run is at work.
fn read_cluster(root: &Path, request: &PlanRequest, views: &Views) -> Result<ClusterDir, Failure> {
    let facts_of = |host: &Host| request.results.get(&host.name)?.facts().ok();
    let mut cluster = ClusterDir::read(root)?;
    let all_facts: Vec<_> = cluster.hosts.all.iter().filter_map(facts_of).collect();
    check_not_locked(&all_facts, views)?;
    cluster.is_known_to_exist = cluster_exists(views, all_facts.iter());
    // A host that was not inspected keeps its paths, because its node may still run by hand with its data there.
    cluster.use_service_paths_where(|host| facts_of(host).is_some());
    cluster.detect_interface(|host| facts_of(host).unwrap_or_default().subnet_interfaces);
    if has_outgrown_founder(&cluster, views.statuses()) {
        cluster.demote_founders();
    }
    Ok(cluster)
}

/// Fails with the plan and the first open question. That is for a site's own Ansible, where nobody can be asked.
fn refuse_if_any(questions: &[Question], plan_lines: &[String]) -> Result<(), Failure> {
    let Some(question) = questions.first() else {
        return Ok(());
    };
    Err(refused(
        format!(
            "no host was changed:\n{}\n{}?",
            plan_lines.join("\n"),
            question.text
        ),
        "to agree to a removal, put the peer address into hearth_may_remove. If this copy lacks something that the hosts have, \
         bring it up to date; hearth_yes would replace that",
    ))
}
